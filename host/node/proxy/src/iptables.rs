//! The iptables backend. Besides the chains, it manages the jumps to them and the canaries that detect a flush.

mod text;

pub use text::iptables_text;

use crate::chains::SERVICE_CHAINS;
use crate::rule::{Chains, SHARED};
use orlop_netfilter::{Family, Jump, NetfilterError, OwnedRules, Owner, Position};

/// All tables that this proxy or a previous one may have used.
const TABLES: [&str; 3] = ["mangle", "nat", "filter"];

const NEW: &[&str] = &["-m", "conntrack", "--ctstate", "NEW"];

const fn jump(table: &'static str, chain: &'static str, target: &'static str) -> Jump {
    Jump::new(table, chain, target, Position::First)
}

const PORTALS: &str = "kubernetes service portals";
const EXTERNAL: &str = "kubernetes externally-visible service portals";
const FIREWALL: &str = "kubernetes load balancer firewall";

static OWNER: Owner = Owner {
    canary: "KUBE-PROXY-CANARY",
    jumps: &[
        jump("filter", "INPUT", "KUBE-EXTERNAL-SERVICES").matching(NEW).comment(EXTERNAL),
        jump("filter", "FORWARD", "KUBE-EXTERNAL-SERVICES").matching(NEW).comment(EXTERNAL),
        jump("filter", "INPUT", "KUBE-NODEPORTS").comment("kubernetes health check service ports"),
        jump("filter", "FORWARD", "KUBE-SERVICES").matching(NEW).comment(PORTALS),
        jump("filter", "OUTPUT", "KUBE-SERVICES").matching(NEW).comment(PORTALS),
        jump("filter", "FORWARD", "KUBE-FORWARD").comment("kubernetes forwarding rules"),
        jump("filter", "INPUT", "KUBE-PROXY-FIREWALL").matching(NEW).comment(FIREWALL),
        jump("filter", "OUTPUT", "KUBE-PROXY-FIREWALL").matching(NEW).comment(FIREWALL),
        jump("filter", "FORWARD", "KUBE-PROXY-FIREWALL").matching(NEW).comment(FIREWALL),
        jump("filter", "INPUT", "KUBE-FIREWALL"),
        jump("filter", "OUTPUT", "KUBE-FIREWALL"),
        jump("nat", "OUTPUT", "KUBE-SERVICES").comment(PORTALS),
        jump("nat", "PREROUTING", "KUBE-SERVICES").comment(PORTALS),
        jump("nat", "POSTROUTING", "KUBE-POSTROUTING").comment("kubernetes postrouting rules"),
    ],
    non_empty: &[
        ("filter", "KUBE-FORWARD"),
        ("nat", "KUBE-SERVICES"),
        ("nat", "KUBE-MARK-MASQ"),
        ("nat", "KUBE-POSTROUTING"),
    ],
};

/// Returns a handle to the rules of one family that assumes nothing about existing rules.
pub(crate) const fn owned(family: Family) -> OwnedRules {
    OwnedRules::new(&OWNER, family)
}

fn is_service_chain(chain: &str) -> bool {
    SERVICE_CHAINS.iter().any(|prefix| chain.starts_with(prefix))
}

/// Writes all chains and removes all other Service chains, regardless of which proxy created them.
pub(crate) async fn replace(rules: &mut OwnedRules, mut chains: Chains) -> Result<(), NetfilterError> {
    for (table, called) in text::TABLES {
        for there in rules.chains(called).await?.into_iter().filter(|chain| is_service_chain(chain)) {
            chains.entry((table, there)).or_insert(None);
        }
    }
    rules.restore(&iptables_text(rules.family(), &chains, true)).await
}

/// Removes everything that the proxy created. Idempotent.
pub(crate) async fn clean_up(family: Family) -> Result<(), NetfilterError> {
    let ours = |table: &str, chain: &str| {
        text::FIXED.contains(&(table, chain))
            || SHARED.iter().any(|(_, name)| *name == chain)
            || is_service_chain(chain)
    };
    owned(family).clean_up(&TABLES, ours).await
}
