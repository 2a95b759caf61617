/// A pool whose replies pass through this thread, so that each of them takes a step.
async fn proxied_pool(options: PgConnectOptions) -> PgPool {
    let server = format!("{}:{}", options.get_host(), options.get_port());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = options.host("127.0.0.1").port(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = tokio::net::TcpStream::connect(&server).await.unwrap();
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    // Opening a connection, or preparing a statement once, would add steps to some cases only.
    let pool = PgPoolOptions::new().min_connections(6).test_before_acquire(false);
    pool.connect_with(options.statement_cache_capacity(0)).await.unwrap()
}
