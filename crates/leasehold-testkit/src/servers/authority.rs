//! A certificate authority for one test.

// Part of tests: panics when openssl is missing or fails.
#![allow(clippy::missing_panics_doc)]

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
};

use tempfile::TempDir;

use super::{home, require};

/// Some builds of `openssl` come without a configuration file.
const CONFIG: &str = "\
[req]\ndistinguished_name = policy
[root]\nbasicConstraints = critical,CA:TRUE\nkeyUsage = keyCertSign,cRLSign
[ca]\ndefault_ca = issuer
[issuer]\ncertificate = ca.crt\nprivate_key = ca.key\ndatabase = index\nnew_certs_dir = .
serial = serial\ndefault_md = sha256\nunique_subject = no\npolicy = policy
[policy]\ncommonName = supplied\n";

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A CA with its own directory, which all that it issues shares. Servers that run as other users
/// can read the files.
#[derive(Debug)]
pub struct Authority {
    folder: TempDir,
    issued: Mutex<u32>,
}

/// The PEM files of a certificate and its PKCS#8 key.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs)] // tests name their own paths
pub struct Identity {
    /// The certificate.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl Authority {
    /// A new CA, whose name no other has.
    #[must_use]
    pub fn new() -> Self {
        let folder = home::folder("ca-");
        set_mode(folder.path(), 0o755);
        for (file, text) in [("config", CONFIG), ("index", ""), ("serial", "01\n")] {
            fs::write(folder.path().join(file), text).expect("a file of ours");
        }
        let this = Self {
            folder,
            issued: Mutex::new(0),
        };
        let name = this.dir().file_name().unwrap_or_default().display();
        this.openssl(&format!(
            "req -x509 -extensions root {NEW_KEY} -keyout ca.key -out ca.crt -subj /CN={name}"
        ));
        this
    }

    /// The CA's certificate.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.dir().join("ca.crt")
    }

    /// The directory of all files.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.folder.path()
    }

    /// A certificate for `localhost`, `127.0.0.1` and `::1`.
    #[must_use]
    pub fn server(&self) -> Identity {
        self.issue("localhost", "DNS:localhost,IP:127.0.0.1,IP:::1", 2)
    }

    /// A certificate for a user.
    #[must_use]
    pub fn client(&self, common_name: &str) -> Identity {
        self.issue(common_name, "", 2)
    }

    /// A certificate for servers and clients. `alt_names` is empty or like `DNS:a,IP:10.0.0.1`.
    /// With negative `days` it has expired.
    #[must_use]
    pub fn issue(&self, common_name: &str, alt_names: &str, days: i32) -> Identity {
        let mut issued = self.issued.lock().expect("openssl has not failed");
        *issued += 1;
        let mut extensions = "extendedKeyUsage = serverAuth,clientAuth\n".to_owned();
        if !alt_names.is_empty() {
            extensions += &format!("subjectAltName = {alt_names}\n");
        }
        fs::write(self.dir().join("extensions"), extensions).expect("a file of ours");
        let validity = match days {
            ..0 => "-startdate 20200101000000Z -enddate 20200102000000Z".to_owned(),
            _ => format!("-days {days}"),
        };
        let (cert, key) = (format!("{issued}.crt"), format!("{issued}.key"));
        self.openssl(&format!(
            "req {NEW_KEY} -keyout {key} -out request -subj /CN={common_name}"
        ));
        self.openssl(&format!(
            "ca -batch -notext -in request -extfile extensions -out {cert} {validity}"
        ));
        let [cert, key] = [cert, key].map(|file| self.dir().join(file));
        set_mode(&key, 0o644);
        Identity { cert, key }
    }

    /// The URL options that trust this CA and present `client`.
    #[must_use]
    pub fn query(&self, client: &Identity) -> String {
        let (ca, cert, key) = (self.ca(), client.cert.display(), client.key.display());
        format!("ca={}&cert={cert}&key={key}", ca.display())
    }

    /// Runs `openssl` in [`Authority::dir`], where the CA is `ca.crt` and `ca.key`.
    pub fn openssl(&self, arguments: &str) {
        let output = Command::new(require("openssl"))
            .args(arguments.split_whitespace())
            .env("OPENSSL_CONF", self.dir().join("config"))
            .current_dir(self.dir())
            .output()
            .expect("openssl starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "openssl {arguments}: {error}");
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Identity {
    /// A file with both the certificate and the key.
    #[must_use]
    pub fn combined(&self) -> PathBuf {
        let both = [&self.cert, &self.key].map(|it| fs::read(it).expect("a file of ours"));
        let path = self.cert.with_extension("both");
        fs::write(&path, both.concat()).expect("a file of ours");
        path
    }

    /// Replaces the files of `at` one after the other, each atomically, as a rotation does.
    pub fn install(&self, at: &Self) {
        for (from, to) in [(&self.cert, &at.cert), (&self.key, &at.key)] {
            let staged = to.with_extension("staged");
            fs::copy(from, &staged).expect("a file of ours");
            fs::rename(staged, to).expect("a file of ours");
        }
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a file of ours");
}
