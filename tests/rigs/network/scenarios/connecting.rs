//! What `connect` says when packets vanish. On loopback, TCP connects or is refused immediately.

use std::fs;

use crate::clock::{holds_within, seconds, until};
use crate::hosts::Host;
use crate::scene::Scene;
use crate::servers::{Redis, Store};
use crate::worker::{Load, Order};

/// The hint about TLS is for a server that accepts TCP and then says nothing.
pub(super) fn silent_host_is_not_blamed_on_tls(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    let client = scene.network.host("client");
    let encrypted = Order::new(&format!("rediss://{}", redis.host.address)).set("wait", "8s");

    let cut = scene.network.isolate(&[&client]);
    let error = error_of_connect(scene, &client, &encrypted);
    scene.check(!error.contains("TLS"), "the error mentions TLS, although TCP never connected");
    scene.heal(cut);

    let error = error_of_connect(scene, &client, &encrypted);
    scene.check(error.contains("TLS"), "the error for a server without TLS does not mention it");
    scene.probing_worker(&client, &Order::new(&redis.url()));
}

/// The system asks the second resolver only after 5 seconds, which is beyond the default `wait`.
pub(super) fn error_for_a_dead_resolver_names_wait(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    let [client, dead, alive] = ["client", "dead", "alive"].map(|name| scene.network.host(name));
    start_resolver(&alive, "redis.test", &redis.host);
    client.set_resolvers(&[dead.address, alive.address]);
    let order = Order::new("redis://redis.test");

    let cut = scene.network.isolate(&[&dead]);
    let error = error_of_connect(scene, &client, &order.clone().set("wait", "3s"));
    let names_wait = error.split(|it: char| !it.is_alphabetic()).any(|word| word == "wait");
    scene.check(names_wait, "the error does not name `wait`");

    // A longer `wait` must be all that it takes.
    scene.probing_worker(&client, &order);
    scene.heal(cut);
}

/// Without a warning, a service with a long `wait` would seem to hang at its start.
pub(super) fn long_connect_logs_its_first_failure(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    let client = scene.network.host("client");

    let cut = scene.network.isolate(&[&client]);
    let worker = scene.spawn(&client, &Order::new(&redis.url()).set("wait", "600s"));
    let address = redis.host.address.to_string();
    let is_warning = |line: &str| line.contains("WARN") && line.contains(&address);
    let has_warned = holds_within(seconds(20), || worker.log().lines().any(is_warning));
    scene.check(has_warned, "no warning names the server that does not answer");
    scene.heal(cut);

    worker.started().expect("the same call connects after the cut");
    worker.start(&Load::probe("afterwards"));
}

fn error_of_connect(scene: &Scene, host: &Host, order: &Order) -> String {
    let error = scene.spawn(host, order).started().expect_err("connecting fails").text;
    scene.say(&error);
    error
}

/// Starts a DNS server that knows only `name`, and forwards no query.
fn start_resolver(host: &Host, name: &str, target: &Host) {
    let mut command = host.command("dnsmasq");
    command.args(["--no-daemon", "--conf-file=/dev/null", "--log-facility=-"]);
    command.args(["--no-resolv", "--no-hosts", "--local=/#/"]);
    host.start("dns", command.arg(format!("--host-record={name},{}", target.address)));
    until("dnsmasq starts", || fs::read_to_string(host.log("dns")).unwrap().contains("started"));
}
