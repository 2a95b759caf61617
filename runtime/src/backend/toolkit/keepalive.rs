//! TCP's keepalive probes, which keep firewalls and load balancers from forgetting an idle connection.

use std::time::Duration;

use socket2::TcpKeepalive;

/// The settings that probe an idle connection once in each `period`.
pub(crate) fn probe_every(period: Duration) -> TcpKeepalive {
    let keepalive = TcpKeepalive::new();
    // `with_time` sets only the first probe. By default, Linux sends the later ones 75 seconds apart.
    #[cfg(any(
        target_os = "android",
        target_os = "dragonfly",
        target_os = "freebsd",
        target_os = "illumos",
        target_os = "linux",
        target_os = "netbsd",
        target_vendor = "apple",
        windows
    ))]
    let keepalive = keepalive.with_interval(period);
    keepalive.with_time(period)
}
