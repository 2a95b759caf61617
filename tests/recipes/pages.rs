//! The pages show the code that the tests run.

use std::fs;

use distlock::LockKey;
use testkit::{http, repository};
use tower::ServiceExt;

pub(crate) const RECIPES: &str = "runtime/docs/recipes.md";
pub(crate) const FENCING: &str = "runtime/docs/fencing.md";
pub(crate) const RARER_RECIPES: &str = "examples/recipes/README.md";

#[test]
fn recipes_are_the_files_that_run() {
    let files = [
        include_str!("printed/service.rs"),
        include_str!("printed/main.rs"),
        include_str!("printed/seats.rs"),
        include_str!("printed/stock.rs"),
        include_str!("printed/transfer.rs"),
        include_str!("printed/payment.rs"),
    ];

    assert_eq!(blocks(RECIPES, "rust"), files);
    let [layers, limits] = blocks("runtime/docs/http.md", "rust,ignore").try_into().unwrap();
    assert!(files[0].replace("\n    ", "\n").contains(&layers), "the shop has these layers");
    assert_eq!(limits, include_str!("printed/body_limits.rs"));
    assert_eq!(
        blocks("runtime/docs/guarantees.md", "rust"),
        [include_str!("printed/transaction.rs").split_once("// Not printed.\n").unwrap().1]
    );
    assert_eq!(blocks("runtime/docs/testing.md", "rust")[1], include_str!("printed/race.rs"));
}

#[test]
fn readmes_show_the_program_that_is_built() {
    let programs = [include_str!("printed/attribute.rs"), include_str!("printed/readme.rs")];
    let without_comments = |code: &str| -> Vec<String> {
        code.lines().map(|line| line.split(" // ").next().unwrap().to_owned()).collect()
    };

    assert_eq!(blocks("README.md", "rust"), programs);
    let translated = blocks("README.zh-CN.md", "rust").concat();
    assert_eq!(without_comments(&translated), without_comments(&programs.concat()));
}

// The module `attribute` runs `main`, and the module `shutdown` runs `run`.
#[allow(dead_code)]
pub(crate) mod readme {
    use super::{LockKey, ServiceExt, http};

    include!("printed/attribute.rs");
    include!("printed/readme.rs");

    pub(crate) fn service(locks: &LockClient) -> Router {
        app(locks)
    }

    #[tokio::test(start_paused = true)]
    async fn both_routes_take_one_lock() {
        let locks = LockClient::in_memory();
        let statuses = async || {
            let mut statuses = Vec::new();
            for path in ["/skus/7/buy", "/skus/7/restock"] {
                let response = locks.scope_default(app(&locks).oneshot(http::post(path))).await;
                statuses.push(response.unwrap().status());
            }
            statuses
        };

        let guard = locks.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();
        assert_eq!(statuses().await, [423, 423]);
        guard.release().await.unwrap();
        assert_eq!(statuses().await, [200, 200]);
    }
}

// The module `attribute` runs `main`.
#[allow(dead_code)]
mod shutdown {
    use std::env::{current_exe, var_os};
    use std::net::SocketAddr;
    use std::process::Stdio;

    use ::tokio::net::TcpStream;
    use ::tokio::process::Command;
    use rustix::process::{Pid, Signal, kill_process};
    use testkit::{free_port, http};

    use crate::instance::until;

    include!("printed/attribute.rs");
    include!("printed/readme.rs");

    const ADDRESS: &str = "DISTLOCK_TEST_README_ADDRESS";

    /// What the printed code sees as tokio. It listens on a free port, since the printed one may be in use.
    mod tokio {
        pub(super) use ::tokio::{main, pin, runtime, signal};

        pub(super) mod net {
            pub(crate) struct TcpListener;

            impl TcpListener {
                pub(crate) async fn bind(_: &str) -> std::io::Result<::tokio::net::TcpListener> {
                    let address = std::env::var(super::super::ADDRESS).unwrap();
                    ::tokio::net::TcpListener::bind(address).await
                }
            }
        }
    }

    /// Does nothing, unless the next test has started this program as the README's service.
    #[::tokio::test]
    async fn child() {
        if var_os(ADDRESS).is_some() {
            let locks = LockClient::in_memory();
            locks.install_default().unwrap();
            run(&locks).await.unwrap();
        }
    }

    #[::tokio::test]
    async fn service_sells_and_ends_at_sigterm_without_an_error() {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut service = Command::new(current_exe().unwrap())
            .args(["--exact", "pages::shutdown::child"])
            .env(ADDRESS, address.to_string())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        until("the service listens", async || TcpStream::connect(address).await.is_ok()).await;
        assert_eq!(http::fetch(address, http::post("/skus/7/buy")).await.unwrap().status, 200);

        let id = service.id().unwrap().try_into().unwrap();
        kill_process(Pid::from_raw(id).unwrap(), Signal::TERM).unwrap();

        assert!(service.wait().await.unwrap().success());
    }
}

mod attribute {
    use std::env::{current_exe, var_os};
    use std::process::Command;

    use distlock::{LockErrorKind, LockKey};
    use testkit::RedisServer;

    include!("printed/attribute.rs");

    const IS_PROGRAM: &str = "DISTLOCK_TEST_IS_README";

    /// Does nothing, unless the next test has started this program as the README's.
    #[test]
    fn child() {
        if var_os(IS_PROGRAM).is_some() {
            main().unwrap();
        }
    }

    #[test]
    fn program_sells_one_item_and_leaves_no_lock() {
        let redis = RedisServer::start();
        let mut program = Command::new(current_exe().unwrap());
        program.args(["--exact", "pages::attribute::child", "--nocapture"]);

        let output = program.env(IS_PROGRAM, "1").env("REDIS_URL", redis.url()).output().unwrap();

        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("sold one of 7\n"), "{output:?}");
        assert!(!redis.run::<bool>(&["EXISTS", "stock:lock:7"]));
    }

    #[tokio::test(start_paused = true)]
    async fn printed_fallback_answers_a_timeout() {
        #[distributed_lock(key = "stock:lock:7", fallback = Ok("System busy, please retry".into()))]
        async fn with_fallback() -> Result<String, LockError> {
            deduct(7).await
        }
        let locks = LockClient::in_memory();
        let _guard = locks.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();

        let answer = locks.scope_default(with_fallback()).await.unwrap();

        for page in ["README.md", "README.zh-CN.md"] {
            assert!(super::read(page).contains(&format!("`fallback = Ok({answer:?}.into())`")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_sku_has_its_own_lock() {
        let locks = LockClient::in_memory();
        let _guard = locks.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();

        let error = locks.scope_default(deduct(7)).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Timeout);
        assert_eq!(locks.scope_default(deduct(8)).await.unwrap(), "sold one of 8");
    }
}

/// The code blocks of a page that are in this language.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = read(page);
    let blocks = testkit::code_blocks(&text).filter(|(found, _)| *found == language);
    blocks.map(|(_, code)| code.to_owned()).collect()
}

/// A cell of the table of recipes by faults. Faults with the same results share a column.
pub(crate) fn cell(title: &str, column: &str) -> String {
    let text = read("tests/recipes/README.md");
    let row = |title: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("| {title} |")));
        line.unwrap_or_else(|| panic!("the page has no row {title}")).split('|').map(str::trim)
    };
    let mut cells = row("code").zip(row(title));
    let found = cells.find(|(faults, _)| faults.split(", ").any(|fault| fault == column));
    found.unwrap_or_else(|| panic!("the page has no column {column}")).1.to_owned()
}

pub(crate) fn read(page: &str) -> String {
    fs::read_to_string(repository().join(page)).unwrap()
}
