//! The backend for iptables. Beside the chains it has the rules that lead to them, and the
//! canaries, which tell whether somebody else has flushed them.

mod text;

pub use text::iptables_text;

use crate::chains::SERVICE_CHAINS;
use crate::rule::{Chains, SHARED};
use orlop_netfilter::{Family, Jump, NetfilterError, OwnedRules, Owner, Place};

/// All that a proxy ever used, the ones before this included.
const TABLES: [&str; 3] = ["mangle", "nat", "filter"];

const NEW: &[&str] = &["-m", "conntrack", "--ctstate", "NEW"];

const fn jump(table: &'static str, chain: &'static str, target: &'static str) -> Jump {
    Jump::new(table, chain, target, Place::First)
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
    filled: &[
        ("filter", "KUBE-FORWARD"),
        ("nat", "KUBE-SERVICES"),
        ("nat", "KUBE-MARK-MASQ"),
        ("nat", "KUBE-POSTROUTING"),
    ],
};

/// The proxy's rules of one family, of which none is known to be there.
pub(crate) const fn owned(family: Family) -> OwnedRules {
    OwnedRules::new(&OWNER, family)
}

fn is_service_chain(chain: &str) -> bool {
    SERVICE_CHAINS.iter().any(|prefix| chain.starts_with(prefix))
}

/// Writes all chains, and removes the others of Services, whoever made them.
pub(crate) async fn replace(rules: &mut OwnedRules, mut chains: Chains) -> Result<(), NetfilterError> {
    for (table, called) in text::TABLES {
        for there in rules.chains(called).await?.into_iter().filter(|chain| is_service_chain(chain)) {
            chains.entry((table, there)).or_insert(None);
        }
    }
    rules.restore(&iptables_text(rules.family(), &chains, true)).await
}

/// Removes all that the proxy ever made. Twice changes nothing.
pub(crate) async fn clean_up(family: Family) -> Result<(), NetfilterError> {
    let ours = |table: &str, chain: &str| {
        text::FIXED.contains(&(table, chain))
            || SHARED.iter().any(|(_, name)| *name == chain)
            || is_service_chain(chain)
    };
    owned(family).clean_up(&TABLES, ours).await
}
