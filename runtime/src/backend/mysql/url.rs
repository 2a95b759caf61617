//! Reads `mysql:` URLs. Each driver has its own names for parameters, and providers print them all.

use percent_encoding::percent_decode_str;

use crate::backend::toolkit::tls_parameters::{CertificateFiles, PemFile, is_about_tls};
use crate::backend::toolkit::url::{Host, Login, StoreUrl};

/// What a URL says.
pub(super) struct Address {
    pub(super) place: Place,
    pub(super) database: String,
    pub(super) login: Login,
    pub(super) tls: Option<TlsRequest>,
}

pub(super) enum Place {
    Host(Host),
    Socket(String),
}

/// How a URL asks for TLS. The server's certificate is checked in any case.
#[cfg_attr(test, derive(Debug, Default, PartialEq))]
#[cfg_attr(not(feature = "rustls"), allow(dead_code))]
pub(super) struct TlsRequest {
    /// Whether a server that offers no TLS is used without it.
    pub(super) is_optional: bool,
    pub(super) files: CertificateFiles,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TlsMode {
    Disabled,
    Preferred,
    Required,
}

impl Address {
    /// Takes the parameters that it uses. An error says how to fix the URL, and shows no secret.
    pub(super) fn read(url: &mut StoreUrl) -> Result<Self, String> {
        Self::read_parts(url).map_err(|reason| url.unusable(&reason, FORM))
    }

    fn read_parts(url: &mut StoreUrl) -> Result<Self, String> {
        url.refuse_stray_at()?;
        if url.is_doubtful() && url.has_slashes() {
            return Err("it has a stray @ or =".to_owned());
        }
        let place = place(url)?;
        let database = url.encoded_path().split('/').nth(1).filter(|name| !name.is_empty());
        let database = decode(database.ok_or("it names no database")?);
        let (login, mut tls) = (login(url)?, tls(url)?);
        if matches!(place, Place::Socket(_)) && tls.take().is_some_and(|tls| !tls.is_optional) {
            return Err("it asks for TLS on a socket, where TLS is not available".to_owned());
        }
        refuse_unknown(url)?;
        Ok(Self { place, database, login, tls })
    }
}

fn place(url: &mut StoreUrl) -> Result<Place, String> {
    if let Some(path) =
        take(url, &["socket", "socketpath", "unixsocket"]).filter(|_| url.has_slashes())
    {
        return Ok(Place::Socket(path));
    }
    match <[Host; 1]>::try_from(url.hosts(3306)?) {
        Ok([host]) => Ok(Place::Host(host)),
        Err(_) => {
            Err("it has several hosts, but needs one name that leads to the primary".to_owned())
        }
    }
}

fn login(url: &mut StoreUrl) -> Result<Login, String> {
    let Login { user, password } =
        url.login()?.unwrap_or(Login { user: String::new(), password: None });
    let mut either = |first: Option<String>, names: &[&str]| match (first, take(url, names)) {
        (Some(first), Some(second)) if first != second => {
            Err(format!("it has one {} before the @ and another among its parameters", names[0]))
        }
        (first, second) => Ok(first.or(second)),
    };
    let user = either(Some(user).filter(|user| !user.is_empty()), &["user", "username", "uid"])?;
    let password = either(password.filter(|it| !it.is_empty()), &["password", "pwd"])?;
    Ok(Login { user: user.unwrap_or_default(), password })
}

/// Of several parameters the strictest counts, as in `useSSL=true&requireSSL=false`.
fn tls(url: &mut StoreUrl) -> Result<Option<TlsRequest>, String> {
    let mut mode = None;
    for name in TLS_SWITCHES {
        if let Some(value) = take(url, &[name]) {
            let unknown = || format!("{name} must be DISABLED, PREFERRED, REQUIRED, true or false");
            mode = mode.max(Some(tls_mode(&value).ok_or_else(unknown)?));
        }
    }
    for name in TLS_CHECKS {
        // A wish to skip a check is not granted. It stays untaken, so the client warns of it.
        let is_on = |(other, value): (&str, &str)| {
            plain(other) == name && tls_mode(value) == Some(TlsMode::Required)
        };
        if url.untaken().any(is_on) {
            take(url, &[name]);
            mode = Some(TlsMode::Required);
        }
    }
    let root = take(url, &["sslca", "sslrootcert", "serversslcert"]);
    let (root, chain, key) = match (root, take(url, &["sslcert"]), take(url, &["sslkey"])) {
        all @ (_, Some(_), Some(_)) => all,
        // For Prisma, `sslcert` is the authority.
        (root, None, None) | (None, root, None) => (root, None, None),
        _ => return Err("it has only one of ssl-cert and ssl-key".to_owned()),
    };
    let client = PemFile::at("ssl-cert", chain).zip(PemFile::at("ssl-key", key));
    let files = CertificateFiles { root: PemFile::at("ssl-ca", root), client };
    let has_files = !files.is_empty();
    let is_optional = match (mode, has_files) {
        (None | Some(TlsMode::Disabled), false) => return Ok(None),
        (Some(TlsMode::Disabled), true) => {
            return Err("it names certificates, but switches TLS off".to_owned());
        }
        (mode, _) => mode == Some(TlsMode::Preferred),
    };
    Ok(Some(TlsRequest { is_optional, files }))
}

fn tls_mode(value: &str) -> Option<TlsMode> {
    Some(match &*plain(value) {
        "disabled" | "disable" | "false" | "no" | "none" | "off" | "0" => TlsMode::Disabled,
        "preferred" | "prefer" => TlsMode::Preferred,
        "required"
        | "require"
        | "true"
        | "yes"
        | "on"
        | "1"
        | "strict"
        | "verifyca"
        | "verifyidentity"
        | "verifyfull"
        | "rejectunauthorizedtrue" => TlsMode::Required,
        // These want TLS without a check. They get it with one.
        "skipverify" | "trust" | "acceptinvalidcerts" | "rejectunauthorizedfalse" => {
            TlsMode::Required
        }
        _ => return None,
    })
}

/// Refuses the parameters that would change where locks live, or how the line is encrypted.
fn refuse_unknown(url: &StoreUrl) -> Result<(), String> {
    let matters = |name: &str| {
        let name = plain(name);
        let is_of_tls =
            is_about_tls(&name) || name.contains("truststore") || name.contains("keystore");
        is_of_tls && !TLS_CHECKS.contains(&&*name) || PLACES.contains(&&*name)
    };
    if !url.untaken().any(|(name, _)| matters(name)) {
        return Ok(());
    }
    let name = url.ignored().into_iter().find(|name| matters(name));
    Err(format!(
        "the parameter {} is not supported (those for TLS are ssl-mode, ssl-ca, ssl-cert and \
         ssl-key)",
        name.as_deref().unwrap_or("that may hold a password")
    ))
}

/// The value of the last parameter that has one of these [`plain`] names.
fn take(url: &mut StoreUrl, names: &[&str]) -> Option<String> {
    let found = url.untaken().map(|(name, _)| name).filter(|name| names.contains(&&*plain(name)));
    let found: Vec<_> = found.map(str::to_owned).collect();
    let mut values: Vec<_> = found.iter().filter_map(|name| url.take_encoded(name)).collect();
    Some(decode(&values.pop()?.replace('+', " ")))
}

/// Reduces `ssl-mode`, `ssl_mode` and `sslMode` to one spelling.
fn plain(text: &str) -> String {
    text.chars().filter(char::is_ascii_alphanumeric).map(|sign| sign.to_ascii_lowercase()).collect()
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

const FORM: &str = "mysql://user:password@host:3306/database";

const TLS_SWITCHES: [&str; 6] = ["sslmode", "ssl", "tls", "usessl", "requiressl", "sslaccept"];
const TLS_CHECKS: [&str; 6] = [
    "sslverifycert",
    "sslverifyidentity",
    "sslverifyservercert",
    "verifyca",
    "verifyidentity",
    "verifyservercertificate",
];
const PLACES: [&str; 7] = ["host", "hostname", "server", "port", "database", "dbname", "db"];

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(Address, Vec<String>), String> {
        let mut url = StoreUrl::parse(text).unwrap();
        Ok((Address::read(&mut url)?, url.ignored()))
    }

    #[test]
    fn a_url_names_place_database_and_login() {
        for (url, expected) in [
            ("mysql://app:s%40cret@db.example/shop", "db.example:3306"),
            (" MariaDB://app:s@cret@db.example:3307/shop/\n", "db.example:3307"),
            ("mysql://app:s%40cret@[::1]/shop?ssl-mode=DISABLED", "[::1]:3306"),
            ("mysql://db/shop?user=app&password=s%40cret&useSSL=false", "db:3306"),
            ("mysql://app:s%40cret@localhost/shop?socket=/run/my+db.sock", "/run/my db.sock"),
            ("mysql://app:s%40cret@/shop?unix_socket=/cloudsql/p:r:i", "/cloudsql/p:r:i"),
            ("mysql://app:s%40cret@h/shop?socketPath=/s&ssl-mode=PREFERRED", "/s"),
        ] {
            let (Address { place, database, login, tls }, ignored) = read(url).unwrap();
            let place = match place {
                Place::Host(host) => host.to_string(),
                Place::Socket(path) => path,
            };
            assert_eq!((&*place, &*database, tls), (expected, "shop", None), "{url}");
            assert_eq!((&*login.user, login.password.as_deref()), ("app", Some("s@cret")), "{url}");
            assert!(ignored.is_empty(), "{url}: {ignored:?}");
        }
    }

    #[test]
    fn parameters_without_effect_are_left_for_the_warning() {
        let url =
            "mysql://db/shop?reconnect=true&useSSL=true&ssl_verify_cert=false&charset=utf8mb4";
        let (address, ignored) = read(url).unwrap();
        assert_eq!(address.tls, Some(TlsRequest::default()));
        assert_eq!(ignored, ["reconnect", "ssl_verify_cert", "charset"]);
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused_without_its_password() {
        for (url, reason) in [
            ("mysql://", "a host is missing"),
            ("mysql:shop", "no //"),
            ("mysql://app:secret@host", "no database"),
            ("mysql://app:secret@host/", "no database"),
            ("mysql://app:secret@host:port/shop", "not a number"),
            ("mysql://app:secret@/shop", "a host is missing"),
            ("mysql://app:secret@h1,h2/shop", "several hosts"),
            ("mysql://app:1@secret/secret?@host/shop", "stray @"),
            ("mysql://app:secret@host/shop?password=other", "one password before"),
            ("mysql://app:secret@host/shop?user=other", "one user before"),
            ("mysql://app:secret@host/shop?database=other", "parameter database is"),
            ("mysql://app:secret@host/shop?sslidentity=a.p12", "parameter sslidentity is"),
            ("mysql://app:secret@host/shop?tls-version=TLSv1", "parameter tls-version is"),
            ("mysql://host/shop?password=a&secretssl", "parameter that may hold a password"),
            ("mysql://app:secret@host/shop?ssl-mode=secret", "sslmode must be"),
            ("mysql://app:secret@host/shop?ssl-key=/k", "only one of"),
            ("mysql://app:secret@host/shop?ssl=false&ssl-ca=/ca", "switches TLS off"),
            ("mysql://app:secret@host/shop?ssl=true&socket=/s", "TLS on a socket"),
        ] {
            let error = read(url).err().expect(url);
            assert!(error.contains(reason) && error.contains("write mysql://"), "{url}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
