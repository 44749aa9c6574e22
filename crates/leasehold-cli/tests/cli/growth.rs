//! What commands cost with many jobs and names. The tests count requests and bytes, and time nothing.

use std::{
    collections::BTreeSet,
    fs,
    io::Read,
    process::Stdio,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use nix::unistd::Pid;
use tokio::runtime::Runtime;

use super::{
    kit::{Running, Store, peak_memory, wait_until},
    serve::Page,
};

#[test]
fn commands_ask_about_several_jobs_before_the_first_reply() {
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    server.cli(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    server.cli(&["CONFIG", "SET", "slowlog-max-len", "100000"]);
    let proxy = runtime.block_on(Proxy::start(server.address()));
    proxy.swallow_replies_to("many-");
    let store = &Store::at(&format!("redis://{}", proxy.address()));
    // The runner only asks about an occurrence whose own minute is over.
    let minute = UNIX_EPOCH.elapsed().unwrap().as_secs() / 60 - 2;
    let schedule = format!("{} {} * * *", minute % 60, minute / 60 % 24);
    let commands = [
        "jobs --pause --for 1h --crontab",
        "jobs --resume --crontab",
        "jobs --check --crontab",
        "crontab run --once",
    ];
    for (index, line) in commands.into_iter().enumerate() {
        let prefix = format!("many-{index}-");
        let jobs = (0..10).map(|it| format!("# leasehold: {prefix}{it}\n{schedule} true\n"));
        let file = store.path().join("app.cron");
        fs::write(
            &file,
            format!("CRON_TZ=UTC\nHOME=/\n{}", String::from_iter(jobs)),
        )
        .unwrap();
        let mut command = store.command(line.split(' '));
        let _running = Running::start(command.arg(file).args(["--call-timeout", "5m"]));
        wait_until(line, || {
            let requests = server.cli(&["SLOWLOG", "GET", "100000"]);
            let digits = requests.split(&prefix).skip(1).map(|it| it.chars().next());
            BTreeSet::from_iter(digits).len() >= 10
        });
    }
}

#[test]
#[ignore = "slow"]
fn serve_needs_at_most_three_times_the_memory_of_list() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let hold = |name| {
        assert_eq!(
            store
                .ask(["run", name, "--at-least", "1h", "--", "true"])
                .code(),
            0
        )
    };
    hold("first");
    let copy = "for i = 1, 30000 do redis.call('COPY', 'lock:first', 'lock:reminder/' .. i) end";
    server.cli(&["EVAL", copy, "0"]);
    // It has done its work when it prints, and then waits for the pipe to be read.
    let mut list = store
        .command(["list", "--call-timeout", "5m"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    list.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let listed = peak_memory(Pid::from_raw(list.id().cast_signed()));
    list.kill().and(list.wait()).unwrap();
    let page = Page::start(store, &["--call-timeout", "5m"]);
    // A later poll is in memory together with the one before it.
    hold("second");
    // `serve` pauses in proportion to a poll's cost, so on a busy machine this takes minutes.
    let begun = Instant::now();
    while page.json("/api/lock?name=second")["held"] != true {
        assert!(begun.elapsed().as_secs() < 600, "there is no next poll");
        thread::sleep(Duration::from_millis(200));
    }
    let served = peak_memory(page.server.pid());
    eprintln!("list: {listed} KiB, serve: {served} KiB");
    assert!(served <= 3 * listed);
}

#[test]
fn a_kubeconfig_with_too_many_aliases_or_levels_is_refused() {
    let store = Store::new();
    let file = store.path().join("kubeconfig");
    let chain = |links: usize, link: &dyn Fn(String) -> String| {
        let line = |it| format!("n{}: &n{0} {}\n", it + 1, link(format!("*n{it}")));
        format!("n0: &n0 x\n{}", String::from_iter((0..links).map(line)))
    };
    for (text, reason) in [
        (
            chain(6, &|it| format!("[{}]", vec![it; 10].join(","))),
            "more than 16 MiB",
        ),
        (chain(100, &|it| format!("[{it}]")), "more than 64 levels"),
        (
            format!("a:\n{}x", "- ".repeat(50_000)),
            "more than 64 levels",
        ),
        (
            chain(3, &|it| format!("[{it}, {it}]")),
            "no current-context",
        ),
    ] {
        fs::write(&file, text).unwrap();
        let url = format!("kubernetes://default?kubeconfig={}", file.display());
        let said = store.ask(["--url", &url, "status", "x"]);
        assert!(said.code() == 2 && said.stderr.contains(reason), "{said:?}");
    }
}

#[test]
fn a_cron_expression_may_list_every_value_but_has_a_limit() {
    let schedule = |cron: &str| Store::new().ask(["schedule", cron, "--timezone", "UTC"]);
    let list = |first, last| Vec::from_iter((first..=last).map(|it: u8| it.to_string())).join(",");
    let fields = [
        list(0, 59),
        list(0, 23),
        list(1, 31),
        list(1, 12),
        list(0, 6),
    ];
    assert_eq!(schedule(&fields.join(" ")).code(), 0);
    let said = schedule(&format!("{}1 * * * *", "1,".repeat(600)));
    assert!(
        said.code() == 2 && said.stderr.contains("longer than 1024 bytes"),
        "{said:?}"
    );
}
