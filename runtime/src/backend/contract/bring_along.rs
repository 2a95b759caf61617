//! A holder brings other owners of its process into its group.

use super::groups::{among, is_in};
use super::*;
use crate::backend::{Renewal, Renewed};

on_every_store! {
    a_holder_brings_others_past_a_waiting_writer: Groups Queue,
    one_who_holds_nothing_brings_nobody: Groups,
    others_come_after_the_queue_and_within_the_limit: Groups Queue,
}

async fn bring(contender: &Contender, holder: &Lock, others: &[Lock]) -> (Renewed, usize) {
    let renewal = |lock: &Lock| Renewal::new(lock.clone(), LEASE);
    let others: Vec<_> = others.iter().map(renewal).collect();
    contender.channel().bring_along(&renewal(holder), &others).await.unwrap()
}

async fn a_holder_brings_others_past_a_waiting_writer(store: &dyn TestStore) {
    let contender = store.contender().await;
    let (readers, writer) = ([1, 2, 3].map(|number| among(number, 0)), lock("k", "writer"));
    hold(contender.channel(), &readers[0]).await;
    contender.queue(&writer).await;
    // The second time stands for a request that is sent again.
    for _ in 0..2 {
        assert_eq!(bring(&contender, &readers[0], &readers[1..]).await, (Renewed::Renewed, 2));
    }
    for (reader, released) in
        readers.iter().zip([Released::Freed, Released::Freed, granted_to(&writer)])
    {
        assert_eq!(contender.channel().release(reader, CLAIM).await.unwrap(), released);
    }
}

async fn others_come_after_the_queue_and_within_the_limit(store: &dyn TestStore) {
    let contender = store.contender().await;
    let writer = lock("k", "writer");
    let [granted, queued, others @ ..] = [1, 2, 3, 4].map(|number| among(number, 3));
    hold(contender.channel(), &writer).await;
    contender.queue(&granted).await;
    contender.queue(&queued).await;
    contender.channel().release(&writer, CLAIM).await.unwrap();

    for _ in 0..2 {
        assert_eq!(bring(&contender, &granted, &others).await, (Renewed::Renewed, 1));
    }
    contender.hears(Heard::granted(&queued)).await;
    assert!(!is_in(contender.channel(), &among(5, 0)).await);
    assert_eq!(contender.channel().release(&others[1], CLAIM).await.unwrap(), Released::Taken);
    assert_eq!(contender.channel().release(&others[0], CLAIM).await.unwrap(), Released::Freed);
}

async fn one_who_holds_nothing_brings_nobody(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [stranger, first, second, others @ ..] = [1, 2, 3, 4].map(|number| among(number, 0));
    assert_eq!(bring(&contender, &stranger, &others).await, (Renewed::Gone, 0));
    for holder in [&first, &second] {
        hold(contender.channel(), holder).await;
        assert_eq!(bring(&contender, &stranger, &others).await, (Renewed::Taken, 0));
    }
    assert_eq!(contender.channel().release(&others[0], CLAIM).await.unwrap(), Released::Taken);
}
