//! A MariaDB server that offers TLS, with a self-signed certificate.

use std::os::unix::net::UnixStream;
use std::rc::Rc;

use testkit::{Rows, mysql_query};

use crate::clock::until;
use crate::hosts::Host;

pub(crate) struct Mariadb {
    host: Rc<Host>,
}

impl Mariadb {
    /// Starts a server for `client`, with further options.
    pub(crate) fn start(host: Rc<Host>, client: &Host, options: &[&str]) -> Self {
        // The server counts the errors of a host only once its reverse lookup has had an answer.
        host.set_names(&[(&client.name, client.address)]);
        let issued = rcgen::generate_simple_self_signed([host.address.to_string()]).unwrap();
        let mut command = host.command("bash");
        command.args(["-c", include_str!("../../../kit/src/mariadb.sh"), "mariadb"]);
        command.arg(&host.folder).args(["0", "3306", &format!("--bind-address={}", host.address)]);
        command.args(["--ssl-cert", &host.write("cert.pem", &issued.cert.pem())]);
        command.args(["--ssl-key", &host.write("key.pem", &issued.signing_key.serialize_pem())]);
        host.start("mariadb", command.args(options));
        until("MariaDB listens", || UnixStream::connect(host.folder.join("socket")).is_ok());

        let server = Self { host };
        server.query("CREATE DATABASE shop");
        server.query("GRANT ALL ON shop.* TO app@'%' IDENTIFIED BY 'secret'");
        server
    }

    /// A URL without TLS.
    pub(crate) fn url(&self) -> String {
        format!("mysql://app:secret@{}/shop", self.host.address)
    }

    /// A URL that trusts only a CA that has not issued the server's certificate.
    pub(crate) fn url_with_wrong_ca(&self) -> String {
        let other = rcgen::generate_simple_self_signed([]).unwrap();
        format!("{}?ssl-ca={}", self.url(), self.host.write("other.pem", &other.cert.pem()))
    }

    pub(crate) fn aborted_connects(&self) -> u64 {
        let rows = self.query("SHOW GLOBAL STATUS LIKE 'Aborted_connects'");
        rows[0][1].as_ref().expect("a count").parse().unwrap()
    }

    fn query(&self, statement: &str) -> Rows {
        let socket = self.host.folder.join("socket");
        mysql_query(&format!("mysql://root@localhost/?socket={}", socket.display()), statement)
    }
}
