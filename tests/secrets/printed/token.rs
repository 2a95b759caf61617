use distlock::LockClient;
use distlock::settings::Credentials;

async fn new_token() -> Result<String, std::io::Error> {
    let read = tokio::task::spawn_blocking(|| std::fs::read_to_string("/run/secrets/store-token"));
    Ok(read.await??.trim_end().to_owned())
}

fn client() -> Result<LockClient, distlock::LockError> {
    LockClient::builder()
        .url("redis://redis.example/")
        .credentials(|| async { Ok(Credentials::new("locks", new_token().await?)) })
        .build()
}
