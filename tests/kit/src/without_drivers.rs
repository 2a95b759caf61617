//! What takes the place of a store's driver while its feature is off. The tests on that store then
//! still compile, so cargo can list them as ignored. None of this runs: their server does not start.

#[cfg(not(feature = "mysql"))]
pub(crate) mod mysql {
    pub(crate) fn try_run(_url: &str, _statements: &str) -> Result<crate::Rows, &'static str> {
        Err("needs --features mysql")
    }
}

#[cfg(not(feature = "postgres"))]
pub(crate) mod postgres {
    #[allow(unnameable_types)]
    #[derive(Debug)]
    pub enum SimpleQueryRow {}

    impl SimpleQueryRow {
        pub fn get(&self, _column: usize) -> Option<&str> {
            match *self {}
        }
    }

    pub fn try_query(_url: &str, _statements: &str) -> Result<Vec<SimpleQueryRow>, &'static str> {
        Err("needs --features postgres")
    }
}

#[cfg(not(feature = "zookeeper"))]
impl crate::Store {
    pub fn zookeeper() -> Self {
        panic!("this test needs --features zookeeper");
    }
}
