let scope = move |request: Request, next: Next| locks.scope_default(next.run(request));
let app = app.layer(axum::middleware::from_fn(scope));
