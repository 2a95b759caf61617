Server::builder().http2_keepalive_interval(Some(Duration::from_secs(30)))
