//! `import` makes a pipeline fail with any of its commands, where that changes nothing else.

use super::{ask, import, write};
use crate::kit::Store;

#[test]
fn an_imported_backup_whose_dump_fails_alerts_and_the_next_line_keeps_its_shell() {
    for (shell, newline) in [("/bin/sh", "\n"), ("/bin/sh", "\r\n"), ("/bin/bash", "\n")] {
        let store = &Store::new();
        let lines = [
            "LEASEHOLD_ON_FAILURE=echo alert $LEASEHOLD_STATUS",
            &format!("SHELL={shell}"),
            "@daily cd . && ls missing | gzip > app.gz",
            "@daily printenv SHELL",
            "@daily date | tee log > /dev/null",
        ];
        let imported = import(store, &lines.join(newline), "").stdout;
        assert_eq!(import(store, &imported, "").stdout, imported);
        write(store, &imported);
        let said = ask(store, "crontab check");
        assert_eq!((said.code(), &*said.stderr), (0, ""), "{imported}");
        for (name, status, output) in [
            ("date", 0, ""),
            ("printenv", 0, shell),
            ("ls", 2, "alert 2"),
        ] {
            let said = ask(store, &format!("crontab run --now {name}"));
            assert_eq!(
                (said.code(), said.stdout.trim()),
                (status, output),
                "{imported}"
            );
        }
        assert_eq!(ask(store, "jobs --check --crontab").code(), 1);
    }
}

#[test]
fn only_a_new_line_that_ends_in_a_pipe_to_a_compressor_or_a_log_gets_pipefail() {
    let store = &Store::new();
    for (line, is_changed) in [
        (
            r#"@daily ./dump | /bin/gzip -9 > "app-$(date +\%F).gz""#,
            true,
        ),
        ("@daily ./dump | nice zstd | ./upload; ", true),
        (
            "@daily test -x a && ./a 2>&1 | logger -t 'a; b' # to syslog; daily",
            true,
        ),
        ("@daily { ./a; ./b; } 2>&1 | tee -a log >&2", true),
        ("@daily pgrep agent || ./restart | logger", true),
        ("@daily ./dump | gzip > a.gz && ./upload", false),
        ("@daily ./dump | gzip > a.gz || ./alert", false),
        ("@daily ./dump | gzip > a.gz; ./prune", false),
        ("@daily ./role | grep -q primary && ./dump | gzip", false),
        (r#"@daily A="$(ls | sed 1q)" && ./dump | gzip"#, false),
        ("@daily ./a | grep -v noise | logger", false),
        ("@daily grep ERROR log | logger", false),
        ("@daily ./a | head | tee log", false),
        ("@daily ./a | sed 1q | tee log", false),
        ("@daily ./a | awk '{ print; exit }' | tee log", false),
        ("@daily time -v ./dump | gzip", false),
        ("@daily ./a | mail ops", false),
        (r"@daily (echo 'a\tb'; ./a) | tee log", false),
        ("@daily ./dump | gzip > ${HOSTNAME}.gz", false),
        ("@daily ./dump {a,b} | gzip", false),
        ("@daily bash -c './dump | gzip'", false),
        ("SHELL=/usr/bin/fish\n@daily ./dump | gzip", false),
        ("# accept:pipeline\n@daily ./dump | gzip", false),
        ("# leasehold: a\n@daily ./dump | gzip", false),
    ] {
        let said = import(store, line, "");
        let found = ["set -o pipefail; ", "SHELL=/bin/bash"].map(|it| said.stdout.contains(it));
        assert_eq!(found, [is_changed; 2], "{line}: {said:?}");
        let is_noted = said.stderr.contains("a pipeline succeeds");
        let needs_note = !is_changed && !line.contains("accept:");
        assert_eq!((said.code(), is_noted), (0, needs_note), "{line}: {said:?}");
    }
}

#[test]
fn pipefail_does_not_hide_a_column_of_users() {
    let said = import(&Store::new(), "@daily deploy-user ./dump | gzip\n", "");
    assert!(said.stderr.contains("if it is a user"), "{said:?}");
}
