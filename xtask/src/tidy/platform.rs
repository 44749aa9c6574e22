//! Only a crate's `os` module asks which operating system it is built for. `cfg(unix)` and
//! `cfg(windows)` are allowed anywhere, since parts of the API depend on them.

use super::Finding;
use crate::tree::Tree;

const CONDITIONS: [&str; 3] = ["target_os", "target_vendor", "leasehold_posix"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.ending(".rs").filter(|file| !is_exempt(&file.path)) {
        let asks = |line: &str| CONDITIONS.iter().any(|it| line.contains(it));
        for (at, _) in file.lines().filter(|(_, line)| asks(line)) {
            let what = "code for one operating system";
            let instead =
                "move it to the crate's `src/os`; tests ask `leasehold_testkit::platform`";
            findings.push(Finding::new(&file.path, at, what, instead));
        }
    }
    findings
}

fn is_exempt(path: &str) -> bool {
    match path.splitn(3, '/').collect::<Vec<_>>()[..] {
        ["crates" | "bindings", _, "build.rs" | "src/os.rs"] | ["benches", "src", "os.rs"] => true,
        ["crates" | "bindings", _, within] => within.starts_with("src/os/"),
        _ => path == file!(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_os_module_may_ask() {
        let asks = "#[cfg(unix)]\n#[cfg(any(\n    target_os = \"linux\",\n))]\n";
        for (path, lines) in [
            ("crates/leasehold/src/os/kernel/linux.rs", vec![]),
            ("bindings/python/src/os.rs", vec![]),
            ("crates/leasehold/src/clock.rs", vec![3]),
            ("crates/leasehold/src/backend/os/mod.rs", vec![3]),
            ("tests/tests/stores/file/fork.rs", vec![3]),
        ] {
            let found = check(&Tree::of(&[(path, asks)]));
            assert_eq!(
                found.iter().map(|it| it.line).collect::<Vec<_>>(),
                lines,
                "{path}"
            );
        }
    }
}
