//! A Maven project outside the checkout uses the installed jar, from a Spring Boot jar.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use leasehold_testkit::servers::{PostgresServer, require};

use super::{java::maven, support::run};

#[test]
#[ignore = "release"]
fn makes_a_fenced_write_and_runs_the_kotlin_sample() {
    let (folder, server) = (tempfile::tempdir().unwrap(), PostgresServer::start());
    let jar = build(folder.path());
    server.sql("CREATE TABLE invoices AS SELECT 'nobody' AS writer");
    let java = || {
        let mut java = Command::new(require("java"));
        java.env("LEASEHOLD_URL", server.url());
        java
    };
    let database = format!("jdbc:postgresql://{}/?user=postgres", server.address());
    let shop = |name: &str| {
        let mut shop = java();
        shop.arg("-jar").arg(&jar).args([&database, name]);
        shop
    };

    let mut late = shop("late");
    late.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut late = Killed(late.stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(late.0.stdout.take().unwrap()).lines();
    assert!(lines.any(|it| it.unwrap() == "acquired"));
    let pid = late.0.id().to_string();
    run(Command::new("kill").args(["-STOP", &pid]));
    run(&mut shop("successor"));
    drop(late.0.stdin.take());
    run(Command::new("kill").args(["-CONT", &pid]));
    let errors = std::io::read_to_string(late.0.stderr.take().unwrap()).unwrap();
    assert!(errors.contains("StaleTokenException"), "{errors}");
    assert_eq!(server.sql("TABLE invoices").trim(), "successor");

    let kotlin = |class: &str| {
        let mut kotlin = java();
        kotlin.arg("-cp").arg(&jar);
        kotlin.arg(format!("-Dloader.main={class}"));
        kotlin.arg("org.springframework.boot.loader.launch.PropertiesLauncher");
        let output = kotlin.env("SPRING_DATASOURCE_URL", &database).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let text = kotlin("ManualKt");
    assert_eq!(text.matches("charged with").count(), 3, "{text}");
    let log = kotlin("BeansKt");
    assert!(log.contains("a boxed Kotlin value class"), "{log}");
}

/// Installs the package into a repository of the tests' own, and builds the project in `folder`.
fn build(folder: &Path) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let repository = root.join("target/java/repository");
    let repository = format!("-Dmaven.repo.local={}", repository.display());
    run(maven().args([&repository, "-Prelease", "clean", "install"]));
    let project = root.join("bindings/jvm/consumer/.");
    run(Command::new("cp").arg("-R").arg(project).arg(folder));
    let page = fs::read_to_string(root.join("docs/java.md")).unwrap();
    let sample = page.split("```").find_map(|it| it.strip_prefix("kotlin"));
    let file = folder.join("src/main/kotlin/Manual.kt");
    let source = fs::read_to_string(&file).unwrap();
    fs::write(file, source.replace("sample here.", sample.unwrap())).unwrap();
    let version = concat!("-Dleasehold.version=", env!("CARGO_PKG_VERSION"));
    run(maven()
        .current_dir(folder)
        .args([&repository, version, "package"]));
    folder.join("target/shop-1.jar")
}

/// A stopped process would outlive a failed test.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
