//! The stores that the contract tests run on, and what each of them lacks.

/// Defines `on_every_store!` from lines of `name = how to start it, [the abilities that it lacks];`.
macro_rules! stores {
    (
        $d:tt abilities: $($ability:ident)+;
        $($(#[$only:meta])* $store:ident = $start:expr, [$($lack:ident)*];)+
    ) => {
        /// Generates a test per store for each listed function, which takes a `TestStore`. The
        /// abilities that it needs follow a colon. `!Admin` needs a store without that ability.
        macro_rules! on_every_store {
            ($d($d test:ident $d(: $d($d need:ident)* $d(! $d without:ident)?)?),* $d(,)?) => {$(
                $(#[$only])*
                mod $store {
                    $d(test_on! { $store $d test ($start) [$d($d($d need)* $d(! $d without)?)?] })*
                }
            )+};
        }

        macro_rules! test_on {
            $($(
                ($store $d test:ident $d start:tt [$lack $d($d more:tt)*]) => {};
                ($store $d test:ident $d start:tt [! $lack]) => { test_on! { $store $d test $d start [] } };
            )*)+
            $(
                ($d store:ident $d test:ident $d start:tt [$ability $d($d more:tt)*]) => {
                    test_on! { $d store $d test $d start [$d($d more)*] }
                };
                ($d store:ident $d test:ident $d start:tt [! $ability]) => {};
            )+
            ($d store:ident $d test:ident ($d start:expr) []) => {
                on_store! { $d store
                    #[tokio::test]
                    async fn $d test() {
                        super::$d test(&$d start).await;
                    }
                }
            };
        }
    };
}

/// Ignores a test on a server that no feature stands for.
macro_rules! on_store {
    (kvrocks $test:item) => {
        #[ignore = "needs Kvrocks: ./tests/run --server kvrocks"]
        $test
    };
    (twemproxy $test:item) => {
        #[ignore = "needs twemproxy: ./tests/run --server twemproxy"]
        $test
    };
    ($store:ident $test:item) => {
        $test
    };
}

// The abilities that a test may need:
//
//   Admin           locks can be inspected, and their owners replaced
//   Claims          a release skips unreachable contenders, and a grant expires soon unless it is confirmed
//   ForeignValues   other programs can write under the keys of locks
//   Groups          several owners can hold a lock together
//   Leases          a lock becomes free when its lease is over, whatever its owner does
//   Listing         with Admin: the locks under a prefix can be found
//   Messages        clients receive events about locks that they do not hold
//   Node            the store can be a node of a quorum
//   Queue           a release grants the lock to the next contender, in the order in which they came
stores! { $
    abilities: Admin Claims ForeignValues Groups Leases Listing Messages Node Queue;

    memory = crate::backend::memory::MemoryStore::new(), [];
    #[cfg(all(feature = "file", target_os = "linux"))]
    file = crate::backend::file::tests::TestFolder::new(),
        [Admin Claims ForeignValues Groups Leases Messages Node Queue];
    #[cfg(feature = "etcd")]
    etcd = crate::backend::contract::etcd::Visit::begin(), [Claims ForeignValues Groups Node];
    #[cfg(feature = "mysql")]
    mysql = crate::backend::mysql::tests::Database::new(),
        [Claims ForeignValues Groups Messages Node Queue];
    quorum = crate::backend::contract::memory::three_nodes(),
        [Admin Claims Groups Messages Node Queue];
    #[cfg(feature = "postgres")]
    postgres = crate::backend::postgres::tests::Database::new(), [ForeignValues Node];
    #[cfg(feature = "postgres")]
    postgres_pooled = crate::backend::postgres::tests::Database::pooled(),
        [Claims ForeignValues Groups Messages Node Queue];
    #[cfg(feature = "redis")]
    redis = crate::backend::contract::server::RedisServer::start(), [];
    #[cfg(feature = "redis")]
    redisson = crate::backend::redis::RedissonServer::start(),
        [Claims Groups Messages Node Queue];
    #[cfg(feature = "redis")]
    kvrocks = testkit::CompatibleServer::kvrocks(), [Claims Messages Queue];
    #[cfg(feature = "redis")]
    twemproxy = testkit::CompatibleServer::twemproxy(), [Claims Listing Messages Queue];
    #[cfg(feature = "cluster")]
    cluster = crate::backend::contract::cluster::Visit::begin(), [];
    #[cfg(feature = "cluster")]
    redisson_cluster = crate::backend::redis::RedissonCluster(crate::backend::contract::cluster::Visit::begin()),
        [Claims Groups Messages Node Queue];
    #[cfg(feature = "zookeeper")]
    zookeeper = crate::backend::contract::zookeeper::Path::new(),
        [Claims ForeignValues Groups Leases Messages Node];
}
