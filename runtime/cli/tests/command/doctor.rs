//! `doctor`: it finds problems, and its remedies fix them.

use testkit::{Data, Imitation, RedisServer};
use testkit::{PostgresServer, postgres_query as query};

use crate::kit::{Place, Running, findings, output, remedy, run_printed_commands, text};

/// Runs `doctor`. Returns its output and whether all checks passed, except for the timing checks,
/// which depend on the machine's load.
fn examine(place: &Place, url: &str) -> (String, bool) {
    let output = output(place.distlock("doctor").env("DISTLOCK_URL", url));
    let said = text(&output.stdout) + &text(&output.stderr);
    let code = i32::from(said.contains("WRONG"));
    assert_eq!(output.status.code(), Some(code), "{said}");
    let is_lasting = |line: &str| !line.contains("messages") && !line.contains("round trip");
    let is_well = !said.lines().any(|line| line.starts_with("WRONG") && is_lasting(line));
    (said, is_well)
}

#[test]
fn redis_that_evicts_locks_is_reported_with_the_choices() {
    let place = Place::alone();
    let url = place.server.url();
    let (said, is_well) = examine(&place, &url);
    assert!(is_well, "{said}");
    for what in
        ["version", "rights", "eviction", "replicas", "clock", "locks", "messages", "round trip"]
    {
        assert!(said.contains(what), "no {what} in:\n{said}");
    }
    place.server.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let found = findings(&url);
    let advice = remedy(&found, "wrong eviction");
    assert!(advice.contains("another server") && !advice.contains("CONFIG SET"), "{advice}");
}

#[test]
fn only_run_refuses_a_redis_that_may_evict_locks() {
    let place = Place::alone();
    place.server.run::<()>(&["CONFIG", "SET", "maxmemory", "64mb"]);
    place.server.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);

    let refused = output(&mut place.run("", "echo ran"));
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    assert!(text(&refused.stderr).contains("allow_eviction=true"), "{refused:?}");
    let allowed = format!("{}?allow_eviction=true", place.server.url());
    assert_eq!(
        text(&output(place.run("", "echo ran").env("DISTLOCK_URL", allowed)).stdout),
        "ran\n"
    );

    let (said, _) = examine(&place, &place.server.url());
    assert_eq!(said.matches("WRONG  eviction").count(), 1, "{said}");
    assert!(said.contains("the self-test passed") && said.contains("round trip"), "{said}");
    for command in ["ls", "inspect any", "migrate", "unlock any --yes"] {
        let said = text(&output(&mut place.distlock(command)).stderr);
        assert!(!said.contains("evict") && !said.contains("Usage"), "{command}: {said}");
    }
}

#[test]
fn redis_without_an_append_only_file_gets_a_note() {
    let found = findings(&RedisServer::start().url());
    let advice = remedy(&found, "note durability");
    assert!(advice.contains("erase") && !advice.contains("CONFIG SET"), "{advice}");
    let (warnings, _) = advice.split_once("Turn it on").unwrap();
    assert!(warnings.contains("the user default has all keys and commands"), "{advice}");

    let found = findings(&RedisServer::durable().url());
    assert!(!found.iter().any(|(it, _)| it.contains("durability")), "{found:#?}");
}

#[test]
fn self_test_is_reported() {
    let place = Place::alone();
    let said_if = |body| {
        let imitation = Imitation::of_calls_in_scripts(place.server.address(), body);
        examine(&place, &imitation.url()).0.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    for (body, told) in [
        ("return real(...)", "takes a lock, and notifications arrive"),
        ("if ... == 'PUBLISH' then return 0 end return real(...)", "notifications do not arrive"),
        ("if ... == 'PEXPIRE' then return 0 end return real(...)", "WRONG rehearsal"),
    ] {
        let said = said_if(body);
        assert!(said.contains(told), "{said}");
    }
    place.server.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let (said, _) = examine(&place, &place.server.url());
    assert!(said.contains("note   rehearsal"), "{said}");
}

#[test]
fn tokens_ahead_of_the_clock_are_wrong() {
    let place = Place::alone();
    let (said, _) = examine(&place, &place.server.url());
    assert!(said.contains("ok     tokens"), "{said}");

    let (seconds, _): (u64, u64) = place.server.run(&["TIME"]);
    let last = format!("{}-0", (seconds + 3600) * 1000);
    place.server.run::<()>(&["XADD", "distlock:fence", "MAXLEN", "0", &last, "", ""]);
    let (said, _) = examine(&place, &place.server.url());
    assert!(said.contains("WRONG  tokens") && said.contains("ahead of our clock"), "{said}");
}

#[test]
fn postgres_that_never_answers_is_reported() {
    let (place, silent) = (Place::shared(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("postgres://app@{}/shop", silent.local_addr().unwrap());
    let mut doctor = place.shell("exec distlock doctor > said");
    assert_eq!(Running::start(doctor.env("DISTLOCK_URL", url)).code(), 1);
    let said = place.read("said");
    assert!(said.contains("not checked: no answer within"), "{said}");
}

#[test]
fn printed_command_grants_missing_permissions_durably_and_spares_other_users() {
    let place = Place::shared();
    let [users, socket] =
        ["users.acl", "a socket"].map(|name| place.folder.path().join(name).display().to_string());
    std::fs::write(&users, "user app on >theirs ~cart:* +@all\n").unwrap();
    let files = ["--aclfile", &users, "--unixsocket", &socket, "--appendonly", "yes"];
    let server = RedisServer::with_arguments(&files);
    let address = server.address();
    let mut app = redis::Client::open(format!("redis://app:theirs@{address}/")).unwrap();
    let mut add_to_cart = || redis::cmd("INCR").arg("cart:1").query::<u32>(&mut app).unwrap();
    let socket = socket.replace(' ', "%20");

    for (user, whoami, url) in [
        ("locks", "-acl", format!("redis://locks:hunter2@{address}/")),
        ("key;$x\\y", "+acl", format!("redis://key%3B%24x%5Cy:hunter2@{address}/")),
        ("local", "-acl", format!("unix://{socket}?user=local&pass=hunter2")),
    ] {
        let rules = format!("ACL SETUSER {user} on >hunter2 ~* &* +@all -xadd -publish {whoami}");
        server.run::<()>(&Vec::from_iter(rules.split(' ')));
        let (names, items) = (server.run::<Vec<String>>(&["ACL", "USERS"]), add_to_cart());
        let (said, is_well) = examine(&place, &url);
        assert!(!is_well && said.contains("missing: +publish +xadd"), "{said}");
        assert!(!said.contains("hunter2"), "{said}");

        assert_eq!(run_printed_commands(&said), 1, "{said}");
        server.restart(Data::Kept);

        let (said, is_well) = examine(&place, &url);
        assert!(is_well, "{said}");
        assert_eq!(server.run::<Vec<String>>(&["ACL", "USERS"]), names);
        assert_eq!(add_to_cart(), items + 1);
    }
}

#[test]
fn printed_command_works_over_mutual_tls_with_the_options_that_are_named() {
    let (place, port) = (Place::shared(), testkit::free_port().to_string());
    let [cert, key] = self_signed(&place);
    let users = place.folder.path().join("users.acl").display().to_string();
    let rules = "user app on >theirs ~cart:* +@all\nuser locks on >hunter2 ~* &* +@all -xadd\n";
    std::fs::write(&users, rules).unwrap();
    let tls = ["--tls-port", &port, "--tls-cert-file", &cert, "--tls-key-file", &key];
    let files = ["--tls-ca-cert-file", &cert, "--aclfile", &users, "--appendonly", "yes"];
    let server = RedisServer::with_arguments(&[tls, files].concat());
    let mut app = redis::Client::open(format!("redis://app:theirs@{}/", server.address())).unwrap();
    let mut add_to_cart = || redis::cmd("INCR").arg("cart:1").query::<u32>(&mut app).unwrap();
    assert_eq!(add_to_cart(), 1);
    let url = format!(
        "rediss://locks:hunter2@localhost:{port}/\
         ?tls_root_cert={cert}&tls_client_cert={cert}&tls_client_key={key}"
    );

    let (said, _) = examine(&place, &url);
    let options = [("--cacert", &cert), ("--cert", &cert), ("--key", &key)].map(|(name, file)| {
        assert!(said.contains(name), "no {name} in:\n{said}");
        format!("{name} {file}")
    });
    let completed = said.replace(" --tls ", &format!(" --tls {} ", options.join(" ")));
    assert_eq!(run_printed_commands(&completed), 1, "{said}");
    server.restart(Data::Kept);

    let (said, is_well) = examine(&place, &url);
    assert!(is_well, "{said}");
    assert_eq!(add_to_cart(), 2);
}

/// Writes a certificate for `localhost` and its key, and returns the paths of both.
fn self_signed(place: &Place) -> [String; 2] {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    [("cert", made.cert.pem()), ("key", made.signing_key.serialize_pem())].map(|(name, pem)| {
        let file = place.folder.path().join(name);
        std::fs::write(&file, pem).unwrap();
        file.display().to_string()
    })
}

#[test]
fn no_command_widens_the_permissions_of_the_default_user() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-xadd", "-acl"]);
    let found = findings(&server.url());
    let advice = remedy(&found, "wrong rights");
    assert!(advice.contains("dedicated user") && !advice.contains("SETUSER"), "{advice}");
}

#[test]
fn permissions_that_locks_do_not_need_are_reported_as_optional() {
    let place = Place::alone();
    let url = format!("redis://app:pw@{}/", place.server.address());
    for name in ["info", "mget", "script"] {
        let denied = format!("-{name}");
        place
            .server
            .run::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", &denied]);
        let (said, is_well) = examine(&place, &url);
        assert!(is_well && said.contains("note   rights"), "{said}");
        assert!(said.contains(&format!("+{name}")), "{said}");
    }
}

#[test]
fn permission_to_load_scripts_is_needed_without_eval() {
    let server = RedisServer::with_arguments(&["--rename-command", "EVAL", ""]);
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", "-script"]);
    let (said, _) = examine(&Place::shared(), &format!("redis://app:pw@{}/", server.address()));
    assert!(said.contains("missing: +script|load"), "{said}");
}

#[test]
fn lock_that_is_granted_twice_is_wrong() {
    let (said, _) = examine(&Place::shared(), "memory:");
    assert!(said.contains("WRONG  locks") && said.contains("two clients"), "{said}");
}

#[test]
fn postgres_that_cannot_be_asked_is_not_skipped_in_silence() {
    let url = format!("postgres://app@127.0.0.1:{}/shop", testkit::free_port());
    let (said, _) = examine(&Place::shared(), &url);
    assert!(said.contains("note   server       not checked: no connection"), "{said}");
    if cfg!(feature = "tls") {
        let (said, _) = examine(&Place::shared(), &format!("{url}?sslmode=require"));
        assert!(said.contains("not checked: no connection"), "{said}");
    }
}

#[test]
fn postgres_without_tables_is_mended() {
    let place = Place::shared();
    let server = PostgresServer::start();
    query(&server.url("postgres"), "CREATE DATABASE shop");
    let url = server.url("shop");
    let (said, is_well) = examine(&place, &url);
    assert!(!is_well && said.contains("distlock migrate"), "{said}");
    assert_eq!(output(place.distlock("migrate").env("DISTLOCK_URL", &url)).status.code(), Some(0));
    let (said, is_well) = examine(&place, &url);
    assert!(is_well && said.contains("ok     tokens"), "{said}");
    assert_eq!(
        output(place.distlock("run K -- true").env("DISTLOCK_URL", &url)).status.code(),
        Some(0)
    );
}

#[test]
fn store_that_does_not_answer_is_wrong() {
    let place = Place::alone();
    place.server.kill();
    let (said, is_well) = examine(&place, &place.server.url());
    assert!(!is_well && said.contains("WRONG  connection"), "{said}");
}

const EVICTS: [&str; 2] = ["--maxmemory-policy", "allkeys-lru"];

#[track_caller]
fn assert_evicts(said: &str, servers: usize) {
    assert_eq!(said.matches("WRONG  eviction").count(), 1, "{said}");
    assert_eq!(said.matches("all that are needed").count(), servers, "{said}");
}

#[test]
fn each_node_of_a_quorum_and_the_server_of_redisson_are_looked_at() {
    let place = Place::shared();
    let (healthy, evicting) = (RedisServer::start(), RedisServer::with_arguments(&EVICTS));
    let nodes = [place.server.address(), healthy.address(), evicting.address()];
    let quorum = format!("redlock://{}/", nodes.map(|node| node.to_string()).join(","));
    assert_evicts(&examine(&place, &quorum).0, 3);
    assert_evicts(&examine(&place, &format!("redisson+{}", evicting.url())).0, 1);
}

#[test]
fn redis_that_would_take_writes_as_a_replica_is_reported() {
    let place = Place::alone();
    place.server.run::<()>(&["CONFIG", "SET", "replica-read-only", "no"]);
    let found = findings(&place.server.url());
    let advice = remedy(&found, "wrong failover");
    assert!(advice.contains("replica-read-only") && !advice.contains("CONFIG SET"), "{advice}");
}

#[test]
fn names_of_redisson_are_asked_for_and_mended() {
    let place = Place::alone();
    let mut connection = redis::Client::open(place.server.url()).unwrap();
    let user =
        ["SETUSER", "app", "on", ">secret", "+@all", "~distlock:*", "resetchannels", "&distlock:*"];
    redis::cmd("ACL").arg(&user).exec(&mut connection).unwrap();
    let url = format!("redisson+redis://app:secret@{}/", place.server.address());
    let (said, _) = examine(&place, &url);
    assert!(said.contains("missing: &redisson_lock__channel:* ~redisson_lock_token:*"), "{said}");
    assert_eq!(run_printed_commands(&said), 1, "{said}");
    let (said, is_well) = examine(&place, &url);
    assert!(is_well, "{said}");
}

#[cfg(feature = "cluster")]
#[test]
fn primaries_of_a_cluster_are_looked_at() {
    let cluster = ["--cluster-enabled", "yes"];
    let node = RedisServer::with_arguments(&[&cluster[..], &EVICTS].concat());
    let mut connection = redis::Client::open(node.url()).unwrap();
    redis::cmd("CLUSTER")
        .arg("ADDSLOTS")
        .arg(Vec::from_iter(0..16_384))
        .exec(&mut connection)
        .unwrap();
    let url = format!("redis-cluster://{}", node.address());
    assert_evicts(&examine(&Place::shared(), &url).0, 1);
    assert!(remedy(&findings(&url), "note partitions").contains("--min-replicas"));
}

#[cfg(feature = "sentinel")]
#[test]
fn master_that_sentinels_name_is_looked_at() {
    use testkit::{SentinelOptions, SentinelSetup};

    let setup = SentinelSetup::with(SentinelOptions {
        down_after: std::time::Duration::from_secs(30),
        passwords: Some(("ours".into(), "theirs".into())),
        ..Default::default()
    });
    setup.run_at::<()>(&setup.servers()[0], &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert_evicts(&examine(&Place::shared(), &setup.url()).0, 1);
}

#[cfg(feature = "sentinel")]
#[test]
fn risk_of_a_partition_is_only_a_note_under_sentinel() {
    let (place, setup) = (Place::shared(), testkit::SentinelSetup::start());
    for url in [setup.url(), format!("redisson+{}", setup.url())] {
        // `examine` asserts that notes leave the exit code alone.
        let (said, _) = examine(&place, &url);
        assert_eq!(said.matches("note   partitions").count(), 1, "{said}");
    }
    let (said, _) = examine(&place, &place.server.url());
    assert!(!said.contains("partitions"), "{said}");
}

#[cfg(feature = "tls")]
#[test]
fn server_with_tls_is_examined() {
    let (place, port) = (Place::shared(), testkit::free_port().to_string());
    let [cert, key] = self_signed(&place);
    let tls = ["--tls-port", &port, "--tls-cert-file", &cert, "--tls-key-file", &key];
    let _server =
        RedisServer::with_arguments(&[&tls[..], &["--tls-auth-clients", "no"], &EVICTS].concat());
    let mut doctor = place.distlock("doctor");
    doctor.env("DISTLOCK_URL", format!("rediss://localhost:{port}/")).env("SSL_CERT_FILE", &cert);
    assert_evicts(&text(&output(&mut doctor).stdout), 1);

    let by_url = format!("Valkey://localhost:{port}?ssl=true&tls_root_cert={cert}");
    assert_evicts(&examine(&place, &by_url).0, 1);
}

/// Slow flushes delay a server's replies, as this proxy does.
#[test]
fn slow_hand_over_names_the_disk_as_a_possible_cause() {
    let server = RedisServer::start();
    let proxy = testkit::Proxy::start(server.address());
    proxy.delay_replies(std::time::Duration::from_millis(100));

    let found = findings(&proxy.url());

    assert!(remedy(&found, "wrong messages").contains("disk"), "{found:#?}");
}
