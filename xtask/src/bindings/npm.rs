//! The npm tarballs: a self-contained one, and for a registry one package with an optional
//! dependency for each platform.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{
    emptied, node,
    pack::{VERSION, copy},
};
use crate::{
    dist,
    workspace::{read, root, run},
};

/// Writes the self-contained tarball to `output`, and returns its path. The two for a registry go
/// into the folder `npm` there.
pub(super) fn pack(
    addon: &Path,
    cli: Option<&Path>,
    platform: &str,
    output: &Path,
) -> Result<PathBuf> {
    let registry = emptied(output.join("npm"))?;
    Package::for_platform(addon, cli, platform)?.pack(&registry)?;
    Package::for_registry()?.pack(&registry)?;
    let mut package = Package::javascript()?.only_on(platform)?;
    package.add(addon, &format!("dist/leasehold.{platform}.node"))?;
    if let Some(cli) = cli {
        package.add_command(cli)?;
    }
    package.pack(output)?;
    Ok(output.join(format!("leasehold-{VERSION}.tgz")))
}

/// An unpacked package.
struct Package {
    tree: PathBuf,
    manifest: Value,
}

impl Package {
    /// The licences, and these fields of the source's manifest.
    fn new(fields: &str) -> Result<Self> {
        let source = manifest("bindings/node/package.json")?;
        let fields = fields.split(' ').map(|it| (it, source[it].clone()));
        let package = Self {
            tree: emptied(root().join("target/unpacked/npm"))?,
            manifest: fields.collect(),
        };
        for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
            package.add(&root().join(name), name)?;
        }
        Ok(package)
    }

    /// What is the same on every platform. It has no scripts and no dependencies.
    fn javascript() -> Result<Self> {
        let package = Self::new(
            "name version description license type main types exports typesVersions engines",
        )?;
        let mut tsc = node("npm")?;
        tsc.args(["exec", "--no", "--", "tsc", "--outDir"]);
        run(tsc.arg(package.tree.join("dist")))?;
        package.add(&root().join("bindings/node/README.md"), "README.md")?;
        Ok(package)
    }

    fn for_registry() -> Result<Self> {
        let mut package = Self::javascript()?;
        package.add_command(&root().join("packaging/npm-launcher"))?;
        for platform in dist::node_platforms() {
            let name = format!("@leasehold/{platform}");
            // Node.js tries this name when the loader asks for the addon's.
            let shim = format!("dist/leasehold.{platform}.node.js");
            let text = format!("module.exports = require('{name}')\n");
            fs::write(package.tree.join(shim), text)?;
            package.manifest["optionalDependencies"][name] = json!(VERSION);
        }
        Ok(package)
    }

    fn for_platform(addon: &Path, cli: Option<&Path>, platform: &str) -> Result<Self> {
        let mut package = Self::new("version license engines")?.only_on(platform)?;
        let manifest = &mut package.manifest;
        manifest["name"] = json!(format!("@leasehold/{platform}"));
        manifest["description"] = json!(format!("The native parts of leasehold for {platform}"));
        manifest["main"] = json!("leasehold.node");
        // pnpm and Yarn keep only the files of `bin` executable, and Yarn must not leave it zipped.
        manifest["preferUnplugged"] = json!(true);
        if cli.is_some() {
            manifest["bin"] = json!({ format!("leasehold-{platform}"): "leasehold" });
        }
        package.add(addon, "leasehold.node")?;
        cli.map(|cli| package.add(cli, "leasehold")).transpose()?;
        Ok(package)
    }

    fn only_on(mut self, platform: &str) -> Result<Self> {
        let (os, rest) = platform.split_once('-').context("no platform")?;
        let (cpu, libc) = rest.split_once('-').unwrap_or((rest, "glibc"));
        self.manifest["os"] = json!([os]);
        self.manifest["cpu"] = json!([cpu]);
        // On other systems npm rejects a package that names any C library.
        if os == "linux" {
            self.manifest["libc"] = json!([libc]);
        }
        Ok(self)
    }

    fn add(&self, file: &Path, name: &str) -> Result<()> {
        copy(file, &self.tree.join(name))
    }

    fn add_command(&mut self, program: &Path) -> Result<()> {
        self.manifest["bin"] = json!({ "leasehold": "bin/leasehold" });
        self.add(program, "bin/leasehold")
    }

    fn pack(self, output: &Path) -> Result<()> {
        let Self { tree, manifest } = self;
        fs::write(tree.join("package.json"), format!("{manifest:#}\n"))?;
        let mut npm = node("npm")?;
        read(
            npm.args(["pack", "--pack-destination"])
                .args([output, &tree]),
        )
        .map(drop)
    }
}

fn manifest(path: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(root().join(path))?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_manifests_describe_this_version_of_the_same_package() {
        let mut inner = manifest("bindings/node/package.json").unwrap();
        inner.as_object_mut().unwrap().remove("devDependencies");
        assert_eq!(inner["version"], VERSION);
        let outer = manifest("package.json").unwrap().to_string();
        let outer = outer.replace(",\"bindings/node/source\"", "");
        let outer = outer.replace("\"bindings/node/source", "\"dist");
        let outer = outer.replace("/bindings/node/source", "/dist");
        assert_eq!(outer.replace("bindings/node/", ""), inner.to_string());
    }
}
