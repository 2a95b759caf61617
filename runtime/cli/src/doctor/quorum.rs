//! Whether the nodes of a quorum are independent, as far as their addresses show.

use distlock::__private::redis_servers;

use super::finding::Finding;

/// Notes the first two nodes of a `redlock://` URL that have the same host and port.
pub(super) async fn check(url: &str) -> Option<Finding> {
    // The check of the servers reports an error.
    let servers = redis_servers(url).await.ok()?;
    let (one, other) = servers.iter().enumerate().find_map(|(index, server)| {
        let mut earlier = servers[..index].iter();
        Some((earlier.position(|it| it.address().eq_ignore_ascii_case(server.address()))?, index))
    })?;
    let text = format!(
        "nodes {} and {} are the same Redis server, so one restart of that server can give a lock \
         two holders",
        one + 1,
        other + 1
    );
    Some(Finding::note("quorum", text).remedy("in production, give each node its own server"))
}
