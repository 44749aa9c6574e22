use std::fs;

use tempfile::TempDir;

use super::*;

const FIRST: &str = "
current-context: dev
contexts:
- name: dev
  context: {cluster: shared, user: dev, namespace: 42}
- name: prod
  context: {cluster: other, user: prod}
clusters:
- name: shared
  cluster:
    server: https://first.example/prefix
    certificate-authority-data: Q0E=
users:
- name: dev
  user: {token: secret}
";

const SECOND: &str = r#"{"current-context": "prod",
  "clusters": [
    {"name": "shared", "cluster": {"server": "https://shadowed.example"}},
    {"name": "other", "cluster": {"server": "https://second.example"}}],
  "users": [{"name": "prod", "user": {"token": "stale", "tokenFile": "token"}}]}"#;

fn folder(files: &[(&str, &str)]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    folder
}

/// `root` is both the home and the service account's folder.
fn find(root: &Path, options: &str, variables: &[(&str, OsString)]) -> Result<Source, Failure> {
    let config = Config::from_url(&format!("kubernetes://?{options}")).unwrap();
    let variable = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.clone());
    Source::find_in(&config, variable, root, Some(root.into()))
}

#[test]
fn sources_are_tried_in_order() {
    let root = folder(&[("token", "t"), ("named", ""), (".kube/config", "")]);
    let root = root.path();
    let pod = [("KUBERNETES_SERVICE_HOST", OsString::from("fd00::1"))];
    let both = [pod[0].clone(), ("KUBECONFIG", root.join("named").into())];
    let found = |options: &str, variables: &[_]| format!("{:?}", find(root, options, variables));
    assert!(found("kubeconfig=/given", &both).contains("given"));
    assert!(found("", &both).contains("named"));
    assert!(found("", &pod).contains("https://[fd00::1]:443"));
    assert!(found("context=x", &pod).contains(".kube"));
    assert!(found("", &[]).contains(".kube"));
    let missing = [("KUBECONFIG", root.join("missing").into())];
    assert!(found("", &missing).contains("no existing file"));

    fs::remove_dir_all(root).unwrap();
    assert!(found("", &pod).contains("no service account token"));
    assert!(found("", &[]).contains("no Kubernetes credentials"));
}

#[test]
fn files_are_merged_and_the_context_is_pinned() {
    let root = folder(&[("a", FIRST), ("b/c", SECOND), ("b/token", "fresh\n")]);
    let paths = ["missing", "a", "b/c"].map(|it| root.path().join(it));
    let variables = [("KUBECONFIG", env::join_paths(paths).unwrap())];
    let summary = |source: &mut Source| {
        let it = source.read().unwrap();
        format!("{} {} {}", it.server, it.namespace, it.token.unwrap())
    };
    let mut prod = find(root.path(), "context=prod", &variables).unwrap();
    assert_eq!(summary(&mut prod), "https://second.example/  fresh");

    let mut current = find(root.path(), "", &variables).unwrap();
    assert_eq!(current.read().unwrap().pem.ca.unwrap(), b"CA");
    let switched = FIRST.replace("current-context: dev", "current-context: prod");
    fs::write(root.path().join("a"), switched).unwrap();
    assert_eq!(
        summary(&mut current),
        "https://first.example/prefix 42 secret"
    );
}

#[test]
fn a_mistake_is_named_without_a_secret() {
    for (from, to, cause) in [
        ("current-context: dev", "", "no current-context"),
        ("name: dev\n  context", "name: x\n  context", "no context"),
        ("name: shared", "name: x", "no cluster"),
        ("name: dev\n  user", "name: x\n  user", "no user"),
        ("https://first", "https://u:secret@first", "no server"),
        ("Q0E=", "secret!", "not base64"),
        ("Q0E=", "Q0E=\n    insecure-skip-tls-verify: true", "both"),
        ("{token: secret}", "{token: secret, as: root}", "`as`"),
        ("{token: secret}", "{auth-provider: {}}", "`auth-provider`"),
        ("{token: secret}", "{exec: {}}", "no command"),
        ("{token: secret}", "{token: *secret}", "not valid YAML"),
    ] {
        let root = folder(&[(".kube/config", &FIRST.replace(from, to))]);
        let failure = find(root.path(), "", &[]).unwrap().read().err().expect(to);
        let message = failure.message();
        assert!(message.contains(cause), "{message}");
        assert!(!message.contains("secret"), "{message}");
    }
}

#[test]
fn no_credentials_are_sent_without_tls() {
    let root = folder(&[(".kube/config", &FIRST.replace("https:", "http:"))]);
    let access = find(root.path(), "", &[]).unwrap().read().unwrap();
    assert_eq!(access.token, None);
}

#[test]
fn the_namespace_is_that_of_the_context_or_of_the_pod() {
    let root = folder(&[(".kube/config", FIRST), ("namespace", "own")]);
    let mut access = find(root.path(), "", &[]).unwrap().read().unwrap();
    let mut found = |named: &str, variables: &str| {
        access.namespace = named.into();
        let variable = |name: &str| variables.contains(name).then(|| "set".into());
        namespace_in(&access, variable, root.path()).ok()
    };
    let (pod, both) = (
        "KUBERNETES_SERVICE_HOST",
        "KUBERNETES_SERVICE_HOST POD_NAMESPACE",
    );
    assert_eq!(found("named", both).unwrap(), "named");
    assert_eq!(found("", both).unwrap(), "set");
    assert_eq!(found("", pod).unwrap(), "own");
    assert_eq!(found("", "POD_NAMESPACE").unwrap(), "default");
    assert_eq!(found("../x", ""), None);
}
