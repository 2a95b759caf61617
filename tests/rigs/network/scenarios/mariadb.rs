//! MariaDB blocks every program on a host after 100 interrupted handshakes in a row. Refusing its
//! certificate interrupts a handshake. Loopback is exempt, so only another host can show this.

use std::array;

use crate::clock::{now, seconds, sleep_until};
use crate::hosts::Host;
use crate::scene::Scene;
use crate::servers::Mariadb;
use crate::worker::{Failure, Load, Order, Startup};

/// A busy service with the wrong CA must leave its operator time to notice.
pub(super) fn refused_certificate_is_retried_slowly(scene: &Scene) {
    let client = scene.network.host("client");
    let server = Mariadb::start(scene.network.host("mariadb"), &client, &[]);
    let order = Order::new(&server.url_with_wrong_ca()).startup(Startup::Build);

    let began = now();
    let workers: [_; 2] = array::from_fn(|_| scene.worker(&client, &order));
    for worker in &workers {
        worker.start(&Load { pause: 0.1, ..Load::probe("refused") });
    }
    sleep_until(began + seconds(40));
    for worker in &workers {
        worker.stop();
        assert!(worker.failures_since(began).iter().any(is_about_certificate), "none was refused");
    }

    let (aborted, length) = (server.aborted_connects(), now() - began);
    scene.say(&format!("{aborted} connections were aborted in {length:.1?}"));
    scene.check(!is_blocked(scene, &client, &server), "another program on the host is blocked");
}

/// No pause helps a service that is restarted after each failure, but the manual's setting does.
pub(super) fn highest_limit_prevents_the_block(scene: &Scene) {
    let client = scene.network.host("client");
    let default = Mariadb::start(scene.network.host("default"), &client, &[]);
    let options = ["--max-connect-errors=4294967295"];
    let advised = Mariadb::start(scene.network.host("advised"), &client, &options);

    for server in [&default, &advised] {
        // Each start makes one attempt.
        let order = Order::new(&server.url_with_wrong_ca()).set("wait", "0s");
        for _ in 0..30 {
            for worker in array::from_fn::<_, 4, _>(|_| scene.spawn(&client, &order)) {
                worker.started().expect_err("the certificate is refused, or the host is blocked");
            }
        }
        assert!(server.aborted_connects() >= 100, "too few handshakes were interrupted");
    }

    assert!(is_blocked(scene, &client, &default), "the default limit has not blocked the host");
    scene.check(!is_blocked(scene, &client, &advised), "the host is blocked despite the setting");
}

/// Starts another program with correct settings on `host`. If it gets in, it goes on taking locks.
fn is_blocked(scene: &Scene, host: &Host, server: &Mariadb) -> bool {
    let order = Order::new(&server.url()).set("wait", "10s").startup(Startup::Migrate);
    let neighbour = scene.spawn(host, &order);
    let Err(Failure { text, .. }) = neighbour.started() else {
        neighbour.acquire(&Load::contended());
        return false;
    };
    assert!(text.contains("is blocked"), "it failed for another reason: {text}");
    scene.say(&text);
    true
}

fn is_about_certificate(failure: &Failure) -> bool {
    failure.text.contains("certificate")
}
