//! Members that restart with new addresses. Every restart in a test cluster changes the member's address.

use super::members::{Cluster, TIMEOUT, get, put, until};
use orlop_store::Store;
use tokio::net::TcpListener;

fn address(cluster: &Cluster, number: usize) -> String {
    cluster.members[number].as_ref().unwrap().address.clone()
}

/// Waits until all members serve, and the membership has their present addresses.
async fn wait_until_whole(cluster: &Cluster) {
    for running in cluster.members.iter().flatten() {
        tokio::time::timeout(TIMEOUT, running.store.ready()).await.expect("it finds no quorum").unwrap();
    }

    until("the membership has the new addresses", || async {
        let members = cluster.store(0).members().await;
        members.iter().all(|member| member.address == address(cluster, cluster.number(member.id)))
    })
    .await;
}

/// The contact has missed a write, so it cannot be elected, and the others must learn about each other from it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_with_new_addresses_need_one_contact() {
    let mut cluster = Cluster::new(5).await;
    cluster.stop(0).await;
    until("a write", || async { cluster.store(1).txn(put("/a", "1")).await.is_ok() }).await;
    for number in 1..5 {
        until("it has the write", || async { get(&cluster.store(number), "/a").await.is_some() }).await;
    }
    for number in 1..5 {
        cluster.stop(number).await;
    }

    cluster.restart(0).await;
    cluster.contact = Some(address(&cluster, 0));
    for number in 1..5 {
        cluster.restart(number).await;
    }

    wait_until_whole(&cluster).await;
    assert_eq!(get(&cluster.store(0), "/a").await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_with_new_addresses_needs_no_contact() {
    let mut cluster = Cluster::new(5).await;
    for number in 1..5 {
        cluster.stop(number).await;
    }
    for number in 1..5 {
        cluster.restart(number).await;
    }

    wait_until_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_swap_their_addresses() {
    let mut cluster = Cluster::new(2).await;
    cluster.store(0).txn(put("/a", "1")).await.unwrap();
    let ports = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());

    let start = async |cluster: &mut Cluster, number: usize, port: &std::net::TcpListener| {
        port.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(port.try_clone().unwrap()).unwrap();
        let address = port.local_addr().unwrap().to_string();
        cluster.members[number] = Some(cluster.start_at(number, None, listener, address).await.unwrap());
    };
    for (number, port) in ports.iter().enumerate() {
        cluster.stop(number).await;
        start(&mut cluster, number, port).await;
        wait_until_whole(&cluster).await;
    }

    cluster.stop(0).await;
    cluster.stop(1).await;
    for (number, port) in ports.iter().rev().enumerate() {
        start(&mut cluster, number, port).await;
    }

    wait_until_whole(&cluster).await;
    assert_eq!(get(&cluster.store(1), "/a").await.unwrap(), "1");
}
