//! URLs of services with sentinels.
//!
//! The login before the hosts, and the database, apply to the service's servers. The sentinels'
//! login is among the parameters.

use super::service::Sentinels;
use crate::backend::redis::url::{Reader, address, info, login_of};
use crate::backend::toolkit::authentication::Authenticator;
use crate::backend::toolkit::tls_parameters::TLS_FEATURES;
use crate::backend::toolkit::url::StoreUrl;

pub(crate) fn read(url: &mut StoreUrl) -> Result<Sentinels, String> {
    let mut reader = Reader { url, form: FORM };
    if reader.url.fragment().is_some() {
        return Err(reader.unusable("it must not contain a #"));
    }
    if reader.url.encoded_login().is_some_and(|login| login.contains('@')) {
        return Err(reader.unusable("write user and password only once, before the first host"));
    }
    // Only the name of a service may have one.
    if reader.url.untaken().any(|(name, value)| name.contains('@') || value.contains('@')) {
        return Err(reader.unusable("it has an @ among its parameters"));
    }
    let hosts = reader.hosts(PORT)?;
    let path = reader.url.encoded_path().trim_start_matches('/').to_owned();
    let (service, database) = path.split_once('/').unwrap_or((&path, ""));
    if service.is_empty() {
        return Err(reader.unusable("the name of the monitored service is missing"));
    }
    let settings = reader.login()?.set_db(reader.database(database, "service")?);
    let has_tls = reader.has_tls()?;
    reader.take_protocol();

    let user = reader.take_all(&["sentinel_user", "sentinel_username"])?.pop();
    let login = login_of(user, reader.take_all(&["sentinel_password"])?.pop());
    let sentinels_have_tls = match reader.take_all(&["sentinel_tls"])?.pop().as_deref() {
        None => has_tls,
        Some("no" | "false") => false,
        Some("yes" | "true") if cfg!(feature = "rustls") => true,
        Some("yes" | "true") => {
            return Err(format!("sentinel_tls needs {TLS_FEATURES}"));
        }
        Some(_) => return Err(reader.unusable("sentinel_tls must be yes or no")),
    };
    if !reader.untaken(|name| name.starts_with("sentin")).is_empty() {
        return Err(reader.unusable("it has an unknown sentinel parameter"));
    }
    let at = |host| info(address(host, sentinels_have_tls), login.clone());
    Ok(Sentinels {
        authenticator: Authenticator::default(),
        service: service.into(),
        names: hosts.iter().map(|host| host.name.clone()).collect(),
        server: info(address(hosts[0].clone(), has_tls), settings).into(),
        sentinels: hosts.into_iter().map(at).collect(),
        may_show_password: reader.url.is_doubtful(),
    })
}

const PORT: u16 = 26379;
const FORM: &str = "redis-sentinel://[user:password@]host[:port],.../service[/database]\
                    [?sentinel_user=..&sentinel_password=..&sentinel_tls=yes|no]";

#[cfg(test)]
mod tests {
    use super::*;

    fn sentinels(url: &str) -> Result<Sentinels, String> {
        read(&mut StoreUrl::parse(url).unwrap())
    }

    #[test]
    fn servers_and_sentinels_have_users_of_their_own() {
        let url = "redis-sentinel://app:p%40ss@a,b:1,[::1]/orders/3\
                   ?sentinel_user=watch&sentinel_password=s%2Fw%2B+";
        let read = sentinels(url).unwrap();
        assert_eq!(&*read.service, "orders");
        let server = read.server.redis_settings();
        assert_eq!((server.username(), server.password()), (Some("app"), Some("p@ss")));
        assert_eq!(server.db(), 3);
        let addresses: Vec<_> = read.sentinels.iter().map(|s| s.addr().to_string()).collect();
        assert_eq!(addresses, ["a:26379", "b:1", "::1:26379"]);
        let shown = format!("{read:?}");
        assert!(!shown.contains("p@ss") && !shown.contains("s/w"), "{shown}");
        for sentinel in &*read.sentinels {
            let settings = sentinel.redis_settings();
            assert_eq!((settings.username(), settings.password()), (Some("watch"), Some("s/w++")));
            assert_eq!(settings.db(), 0);
        }
    }

    #[test]
    fn a_service_may_have_an_at_sign_in_its_name() {
        assert_eq!(&*sentinels("redis-sentinel://h:1/orders@eu/2").unwrap().service, "orders@eu");
    }

    #[cfg(feature = "rustls")]
    #[test]
    fn tls_is_for_both_kinds_unless_the_query_says_otherwise() {
        use redis::{ConnectionAddr, ConnectionInfo};

        let is_tls = |info: &ConnectionInfo| matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        for (url, expected) in [
            ("rediss-sentinel://h/s", (true, true)),
            ("redis-sentinel://h/s", (false, false)),
            ("redis-sentinel://h/s?ssl=true", (true, true)),
            ("rediss-sentinel://h/s?sentinel_tls=no", (true, false)),
            ("redis-sentinel://h/s?sentinel_tls=yes", (false, true)),
        ] {
            let read = sentinels(url).unwrap();
            assert_eq!((is_tls(&read.server), is_tls(&read.sentinels[0])), expected, "{url}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for (rest, text) in [
            ("h", "service is missing"),
            ("h/", "service is missing"),
            ("/s", "host is missing"),
            ("h,,i/s", "host is missing"),
            ("u:p@h,u:p@i/s", "only once"),
            ("h/s/x", "database is not a number"),
            ("h:99999/s", "port is not a number"),
            ("h/s?sentinel_tls=maybe", "yes or no"),
            ("h/s?sentinal_user=x", "unknown sentinel parameter"),
            ("h/s?sentinel_password=a@b", "an @ among its parameters"),
            ("h/s#insecure", "must not contain a #"),
        ] {
            let error = sentinels(&format!("redis-sentinel://{rest}")).unwrap_err();
            assert!(error.contains(text), "{rest}: {error}");
        }
    }
}
