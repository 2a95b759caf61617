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
        target_vendor = "apple"
    ))]
    let keepalive = {
        // Give up no sooner than with Linux's defaults. The kernel's one reset would be lost in the
        // outage, and the dead connection would then count against the server's limit for minutes.
        let give_up_after = Duration::from_secs(9 * 75);
        keepalive.with_interval(period).with_retries(give_up_after.div_duration_f32(period) as u32)
    };
    // Older versions of Windows cannot set the number of probes.
    #[cfg(windows)]
    let keepalive = keepalive.with_interval(period);
    keepalive.with_time(period)
}
