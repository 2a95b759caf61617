routes
    .layer(GlobalConcurrencyLimitLayer::new(200))
    .layer(RequestBodyLimitLayer::new(1024 * 1024))
