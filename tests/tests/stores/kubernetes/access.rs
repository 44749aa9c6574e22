//! Credentials, Roles, and mistakes in both.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use leasehold::{Client, ErrorKind, backend::health::Verdict};
use leasehold_testkit::servers::{Authority, KubernetesServer, refusing_address, require};
use serde_json::{Value, json};

use super::Namespace;
use crate::common::{SOON, assert_error, connect, cycle, hand_off, patient};

/// A kubeconfig's user whose plugin prints the file `status` in `folder`, and logs its input.
fn plugin(folder: &Path, status: &Value) -> Value {
    let output = json!({ "kind": "ExecCredential", "status": status });
    fs::write(folder.join("status"), output.to_string()).unwrap();
    let script = r#"cd "$FOLDER" && echo "$KUBERNETES_EXEC_INFO" >>calls && cat status"#;
    json!({ "exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "sh",
        "args": ["-c", script],
        "env": [{ "name": "FOLDER", "value": folder }],
        "provideClusterInfo": true,
    }})
}

fn base64(file: &Path) -> String {
    let mut openssl = Command::new(require("openssl"));
    let output = openssl.args(["base64", "-in"]).arg(file).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_credentials_logs_in() {
    let Namespace { server, name, .. } = Namespace::new();
    let (authority, folder) = (server.authority(), tempfile::tempdir().unwrap());
    let tester = authority.client("tester");
    let [cert, key] = [&tester.cert, &tester.key];
    let text = |file| fs::read_to_string(file).unwrap();
    let status = json!({ "clientCertificateData": text(cert), "clientKeyData": text(key) });
    let token = json!({ "token": "tester" });
    let files = json!({ "client-certificate": cert, "client-key": key });
    let data = json!({ "client-certificate-data": base64(cert), "client-key-data": base64(key) });
    let ca = json!({
        "certificate-authority": null,
        "certificate-authority-data": base64(&authority.ca()),
    });
    let insecure = json!({ "certificate-authority": null, "insecure-skip-tls-verify": true });
    for (cluster, user) in [
        (json!({}), &files),
        (ca, &data),
        (json!({}), &plugin(folder.path(), &status)),
        (json!({ "tls-server-name": "localhost" }), &token),
        (insecure, &token),
    ] {
        let client = connect(&server.url_with(&name, &cluster, user)).await;
        cycle(&client.lock("job")).await;
    }
    let builder = patient().password("tester");
    let url = server.url_as(&name, &json!({ "token": "wrong" }));
    cycle(&builder.connect(&url).await.unwrap().lock("job")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exec_plugin_runs_again_only_when_its_token_is_rejected() {
    let Namespace { server, name, .. } = Namespace::new();
    let folder = tempfile::tempdir().unwrap();
    let mut user = plugin(folder.path(), &json!({ "token": "tester" }));
    let script = user["exec"]["args"][1].as_str().unwrap();
    let first = r#"[ -e "$FOLDER/calls" ] || s='s/tester/expired/'"#;
    user["exec"]["args"][1] = format!(r#"{first}; {script} | sed "$s""#).into();
    let client = connect(&server.url_as(&name, &user)).await;
    cycle(&client.lock("job")).await;
    let calls = fs::read_to_string(folder.path().join("calls")).unwrap();
    assert_eq!(calls.lines().count(), 2);
    assert!(calls.contains(&server.address().to_string()), "{calls}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_slow_exec_plugin_is_named_and_runs_once() {
    let Namespace { server, name, .. } = Namespace::new();
    let folder = tempfile::tempdir().unwrap();
    let mut user = plugin(folder.path(), &json!({ "token": "tester" }));
    let script = user["exec"]["args"][1].as_str().unwrap();
    user["exec"]["args"][1] = script.replace("cat ", "sleep 7 && cat ").into();
    let url = server.url_as(&name, &user);
    let lazy = Client::builder().connect_lazy(&url).unwrap();
    let error = lazy.get().await.unwrap_err();
    cycle(&lazy.get_within(SOON).await.unwrap().lock("job")).await;
    assert_error(&error, ErrorKind::Unavailable, "exec plugin \"sh\"");
    assert!(error.hint().unwrap().contains("connect timeout"));
    let calls = fs::read_to_string(folder.path().join("calls")).unwrap();
    assert_eq!(calls.lines().count(), 1);
}

/// The plugin's first run spoils the kubeconfig, and gives a token that the server rejects.
#[tokio::test(flavor = "multi_thread")]
async fn an_exec_plugin_outlives_its_kubeconfig() {
    let Namespace { server, name, .. } = Namespace::new();
    let moved = format!("sed s/{}/{}/", server.address(), refusing_address());
    for (create, spoil) in [
        ("cp original config", "rm -f config"),
        ("cp original config", "echo '{}' >config"),
        ("cp original config", "sed s/exec/x/ original >config"),
        ("cp original config", &format!("{moved} original >config")),
        ("mkfifo config; cat original >config &", "true"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let mut user = plugin(folder, &json!({ "token": "expired" }));
        let script = format!(
            r#"cd "$FOLDER"; cat status; {spoil}; sed s/expired/tester/ status >new; mv new status"#
        );
        user["exec"]["args"][1] = script.into();
        fs::copy(
            server.kubeconfig(&json!({}), &user),
            folder.join("original"),
        )
        .unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", create]).current_dir(folder);
        assert!(shell.status().unwrap().success());
        let url = format!("kubernetes://{name}?kubeconfig={}/config", folder.display());
        cycle(&patient().connect(&url).await.expect(spoil).lock("job")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_the_set_up_is_named_and_never_waited_out() {
    use ErrorKind::{Denied, Invalid};

    let Namespace { server, name, url } = Namespace::new();
    let (authority, stranger) = (server.authority(), Authority::new());
    let (tester, admin) = (json!({ "token": "tester" }), json!({ "token": "admin" }));
    let user = |user: Value| server.url_as(&name, &user);
    let cluster = |cluster: Value| server.url_with(&name, &cluster, &tester);
    let limited = |user: &str, verbs: &[&str]| {
        server.grant(&name, user, &json!({ "verbs": verbs }));
        certified(server, &name, user)
    };
    let expired = authority.issue("tester", "", -1);
    let expired = json!({ "client-certificate": expired.cert, "client-key": expired.key });
    let unreadable = authority.dir().join("plugin");
    fs::write(&unreadable, "").unwrap();
    fs::set_permissions(&unreadable, PermissionsExt::from_mode(0o644)).unwrap();
    let exec = |command: Value| user(json!({ "exec": { "command": command } }));
    let cannot = |verb| format!("cannot {verb} Leases in the namespace {name:?}");
    let other_ca = json!({ "certificate-authority": stranger.ca() });
    let other_name = json!({ "tls-server-name": "other.test" });
    let rows: [(String, ErrorKind, &str); 14] = [
        (server.url_as("typo", &admin), Invalid, "namespace \"typo\""),
        (
            server.url_as("typo", &tester),
            Invalid,
            "namespace \"typo\"",
        ),
        (limited("a", &["list"]), Denied, &cannot("get")),
        (limited("b", &["get", "update"]), Denied, &cannot("create")),
        (limited("c", &["get", "create"]), Denied, &cannot("update")),
        (
            user(json!({ "token": "secret" })),
            Denied,
            "the credentials",
        ),
        (user(expired), Denied, "context \"test\""),
        (user(json!({})), Denied, "no credentials"),
        (exec("false".into()), Denied, "plugin \"false\""),
        (exec(json!(unreadable)), Invalid, "cannot run"),
        (cluster(other_ca), Denied, "trusted CA"),
        (cluster(other_name), Denied, "another host"),
        (format!("{url}&context=typo"), Invalid, "context \"typo\""),
        (format!("{url}-typo"), Invalid, "cannot read"),
    ];
    for (url, kind, words) in rows {
        let error = match patient().connect(&url).await {
            Err(error) => error,
            Ok(client) => {
                let findings = client.diagnose().await;
                let mut dangers = findings.iter().filter(|it| it.verdict == Verdict::Danger);
                assert!(dangers.any(|it| it.seen.contains(words)), "{findings:?}");
                let lock = client.lock("job").with_wait(SOON * 100);
                lock.acquire().await.unwrap_err()
            }
        };
        assert_error(&error, kind, words);
        assert!(error.hint().is_some(), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}

/// Charts commonly allow `create` on all Leases, and `get` and `update` on one.
#[tokio::test(flavor = "multi_thread")]
async fn a_role_for_one_lease_gives_working_locks() {
    let Namespace { server, name, .. } = Namespace::new();
    let named = json!({ "verbs": ["get", "update"], "resourceNames": ["x", "leasehold-doctor"] });
    server.grant(&name, "chart", &named);
    server.grant(&name, "chart", &json!({ "verbs": ["create"] }));
    let url = certified(server, &name, "chart");
    let (holder, waiter) = (connect(&url).await, connect(&url).await);
    holder.ping().await.unwrap();
    hand_off(&holder, &waiter).await;
    let findings = holder.diagnose().await;
    assert!(findings.iter().all(|it| it.verdict < Verdict::Danger));
    let mut risks = findings.iter().filter(|it| it.verdict == Verdict::Risk);
    assert!(
        risks.any(|it| it.seen.contains("not watch")),
        "{findings:?}"
    );
}

fn certified(server: &KubernetesServer, namespace: &str, user: &str) -> String {
    let identity = server.authority().client(user);
    let user = json!({ "client-certificate": identity.cert, "client-key": identity.key });
    server.url_as(namespace, &user)
}
