//! nginx as a reverse proxy.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpStream;

use super::eventually::eventually;
use super::folder::server_folder;
use super::machine::server_command;
use super::port::free_port;

/// nginx on a free port. Dropping it stops it.
#[derive(Debug)]
pub struct Nginx {
    address: SocketAddr,
    child: Child,
    folder: TempDir,
}

impl Nginx {
    /// Balances over `instances`, with nginx's defaults except for the directives in `settings`.
    pub async fn start(instances: &[SocketAddr], settings: &str) -> Self {
        let servers: Vec<_> = instances.iter().map(|it| format!("server {it};")).collect();
        let servers = servers.concat();
        Self::with_site(|address| {
            format!(
                "upstream instances {{ {servers} }}
                server {{ listen {address}; location / {{ proxy_pass http://instances; {settings} }} }}"
            )
        })
        .await
    }

    /// Runs the `upstream` and `server` blocks that `site` returns for the address to listen on.
    pub async fn with_site(site: impl FnOnce(SocketAddr) -> String) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let site = site(address);
        // The built-in paths belong to the machine's own nginx.
        let paths = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"]
            .map(|name| format!("{name}_temp_path {name};"))
            .concat();
        // One process, so that killing it leaves no worker.
        let configuration = format!(
            "daemon off; master_process off; pid nginx.pid; error_log errors.log;
            events {{}}
            http {{
                access_log off; {paths}
                {site}
            }}"
        );
        let folder = server_folder();
        fs::write(folder.path().join("nginx.conf"), configuration).expect("our own folder");
        let mut command = server_command("nginx");
        command.args(["-c", "nginx.conf", "-e", "errors.log", "-p"]).arg(folder.path());
        let child = command.stdin(Stdio::null()).spawn();
        let child = child.expect("nginx is in the PATH: ./tests/run --all installs it");
        let mut nginx = Self { address, child, folder };
        eventually("nginx listens", Duration::from_mins(1), async || {
            let exit = nginx.child.try_wait().expect("it is our child");
            assert!(exit.is_none(), "nginx did not start: {}", nginx.errors());
            TcpStream::connect(address).await.is_ok()
        })
        .await;
        nginx
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The error log, which has a line for each failure of an instance.
    pub fn errors(&self) -> String {
        fs::read_to_string(self.folder.path().join("errors.log")).expect("nginx has created it")
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
