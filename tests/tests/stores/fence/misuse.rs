//! What is used wrongly says so, and what to do.

use leasehold::{
    FencingToken,
    fence::{Error, Fence},
};
use leasehold_testkit::servers::RedisServer;
use leasehold_tests::fence::{self, http::Remote};

use super::fixture::run;

#[test]
fn a_key_of_redis_that_is_used_otherwise_is_told_and_left_alone() {
    let server = RedisServer::start();
    for (set_up, type_) in [
        (&["LPUSH", "fence:{a}", "x"][..], "list"),
        (&["SET", "fence:{a}", "034"], "string"),
    ] {
        server.cli(&["DEL", "fence:{a}"]);
        server.cli(set_up);
        let error = run(async {
            let redis = fence::redis(&server.url()).await;
            redis.claim("a", FencingToken::MAX).await.unwrap_err()
        });
        std::assert_matches!(error, Error::Invalid { .. });
        assert_eq!(server.cli(&["TYPE", "fence:{a}"]), type_);
    }
}

/// A number in another form would be larger as text, and would shut out whoever comes after it.
#[test]
fn a_fencing_token_has_one_form_in_redis() {
    let server = RedisServer::start();
    let admit = |shown: &str| {
        let script = leasehold::fence::redis::SCRIPT;
        server.try_cli(&["EVAL", script, "1", "fence:{a}", shown, "2", "GET", "a"])
    };
    assert!(admit("34").unwrap().starts_with('1'));
    for wrong in ["0033", "0", "", "+35", "35 ", "3.5e1", "9007199254740993"] {
        let answer = admit(wrong).unwrap_err().to_string();
        assert!(answer.contains("not a fencing token"), "{wrong}: {answer}");
    }
    assert_eq!(server.cli(&["GET", "fence:{a}"]), "34");
}

/// `a` and `{a}` are two locks, and would have one mark.
#[test]
fn a_name_with_braces_is_refused_in_redis() {
    let server = RedisServer::start();
    run(async {
        let redis = fence::redis(&server.url()).await;
        for name in ["{a}", "{a}/b", "a}"] {
            let error = redis.claim(name, FencingToken::MAX).await.unwrap_err();
            assert!(error.to_string().contains("braces"), "{error}");
            let hint = error.hint().unwrap_or_default();
            assert!(hint.contains("between the braces"), "{error:?}");
        }
    });
    // Nor by who calls the script alone.
    for key in [
        "fence:{{a}}",
        "fence:{{a}/b}",
        "fence:{a}}",
        "fence:{}",
        "a",
    ] {
        let script = leasehold::fence::redis::SCRIPT;
        let answer = server.try_cli(&["EVAL", script, "1", key, "34"]);
        let answer = answer.unwrap_err().to_string();
        assert!(answer.contains("without braces"), "{key}: {answer}");
    }
}

/// `a//b` and `a/./b` are other locks than `a/b`, and the same place.
#[test]
fn a_name_in_another_form_is_refused_by_stores_with_paths() {
    run(async {
        let memory = leasehold::fence::memory::Memory::default();
        for name in ["", "/a", "a/", "a//b", "a/./b", "a/../b", "a.fence", "a\n"] {
            let error = memory.claim(name, FencingToken::MAX).await.unwrap_err();
            assert!(error.to_string().contains("cannot be fenced"), "{error}");
        }
    });
}

#[test]
fn a_request_without_a_fencing_token_or_with_zero_is_told_what_it_needs() {
    run(async {
        let service = Remote::new(fence::http::serve().await);
        let put = async |headers: &str| service.send("PUT", "a", headers, b"x").await.unwrap();
        let (status, _, body) = put("").await;
        assert_eq!(status, 428);
        assert!(String::from_utf8_lossy(&body).contains("fencing-token"));
        for wrong in ["0", "-1", "x", "9007199254740993"] {
            let (status, _, body) = put(&format!("Fencing-Token: {wrong}\r\n")).await;
            let body = String::from_utf8_lossy(&body);
            assert_eq!(status, 400, "{wrong}: {body}");
            assert!(body.contains("not a fencing token"), "{body}");
        }
        let (status, ..) = put("Fencing-Token: 34\r\n").await;
        assert_eq!(status, 204);
        let (status, head, _) = put("Fencing-Token: 33\r\n").await;
        assert_eq!(status, 412);
        assert!(head.contains("fencing-token-seen: 34"), "{head}");
    });
}

#[test]
fn a_command_too_long_for_lua_is_refused_before_anything_runs() {
    let server = RedisServer::start();
    run(async {
        let data = fence::redis(&server.url()).await;
        let mut claim = data.claim("a", FencingToken::MAX).await.unwrap();
        let mut add = async |members: u32| {
            let mut commands = redis::pipe();
            commands
                .incr("count", 1)
                .sadd("a", Vec::from_iter(0..members));
            claim.run::<(u32, u32)>(&commands).await
        };
        let error = add(8100).await.unwrap_err();
        std::assert_matches!(error, Error::Invalid { .. });
        assert_eq!(add(7898).await.unwrap(), (1, 7898));
    });
}
