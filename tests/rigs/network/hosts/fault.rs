//! Rules of nftables that stop packets, and count them as proof that the fault happened.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::namespace::Namespace;
use crate::clock::{Moment, now};

/// A fault in force. Each has a table of its own, so that faults can overlap.
#[must_use = "healing a fault checks that it stopped packets"]
pub(crate) struct Fault {
    namespace: Namespace,
    table: String,
    /// From this moment on, no matching packet has passed.
    pub(crate) began: Moment,
}

/// A fault that has ended.
pub(crate) struct Healed {
    /// From this moment on, packets pass again.
    pub(crate) at: Moment,
    /// The measured length. On a busy machine, it can be seconds longer than the scenario intended.
    pub(crate) length: Duration,
    pub(crate) packets: u64,
}

impl Fault {
    /// Drops packets on the bridge, so that their sender gets no error. ARP still passes, or the
    /// sender would learn that the host is unreachable.
    pub(super) fn dropping(bridge: &Namespace, matches: &[&str]) -> Self {
        let rule = |matching| format!("ether type ip {matching} counter name stopped drop;");
        Self::begin(bridge, "bridge", "forward", &matches.iter().map(rule).collect::<String>())
    }

    pub(super) fn refusing(host: &Namespace, matching: &str) -> Self {
        let rule = format!("{matching} tcp flags syn counter name stopped reject with tcp reset;");
        Self::begin(host, "inet", "input", &rule)
    }

    fn begin(namespace: &Namespace, family: &str, hook: &str, rules: &str) -> Self {
        // Relaxed: the numbers only have to differ.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let table = format!("{family} fault{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let chain = format!("chain fault {{ type filter hook {hook} priority 0; {rules} }}");
        namespace.nft(&format!("table {table} {{ counter stopped {{ }}; {chain}; }}"));
        Self { namespace: namespace.clone(), table, began: now() }
    }

    /// How many packets the fault has stopped so far.
    fn packets(&self) -> u64 {
        let counter = self.namespace.nft(&format!("list counter {} stopped", self.table));
        let count = counter.split_whitespace().skip_while(|word| *word != "packets").nth(1);
        count.and_then(|count| count.parse().ok()).expect("nft lists the count")
    }

    /// Ends the fault. Panics if it has stopped no packet.
    #[track_caller]
    pub(crate) fn heal(self) -> Healed {
        self.namespace.nft(&format!("flush chain {} fault", self.table));
        let (at, packets) = (now(), self.packets());
        assert!(packets > 0, "the fault stopped no packet, so the scenario has tested nothing");
        Healed { at, length: at - self.began, packets }
    }
}
