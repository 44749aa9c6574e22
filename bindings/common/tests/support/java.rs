//! Runs Maven and the JVM on the package that `cargo xtask java` has built.

use std::{fs, path::PathBuf, process::Command};

use leasehold_testkit::servers::require;

/// A JVM that starts quickly, with the test classes on its class path.
pub(crate) fn java() -> Command {
    let target = built("bindings/jvm/leasehold/target");
    let dependencies = fs::read_to_string(target.join("classpath")).unwrap();
    let mut command = Command::new(require("java"));
    command.current_dir(target);
    // The JVM's own warnings go to stdout, where they fail a sequence.
    command.args(["-Xcheck:jni", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.args([
        "-XX:-UsePerfData",
        "--enable-native-access=ALL-UNNAMED",
        "-cp",
    ]);
    command.arg(format!("classes:test-classes:{dependencies}"));
    command
}

pub(crate) fn maven() -> Command {
    let mut command = Command::new(require("mvn"));
    command.current_dir(built("bindings/jvm"));
    command.args(["--batch-mode", "--no-transfer-progress"]);
    command
}

fn built(path: &str) -> PathBuf {
    let _ = ["mvn", "javac"].map(require);
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let is_built = root.join("target/java/natives").exists();
    assert!(is_built, "run `cargo xtask java`");
    root.join(path)
}
