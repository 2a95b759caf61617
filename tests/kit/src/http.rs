//! HTTP requests and their answers, also over real sockets.

use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use axum::body::Bytes;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

pub fn get(uri: &str) -> Request<Body> {
    request("GET", uri)
}

pub fn post(uri: &str) -> Request<Body> {
    request("POST", uri)
}

pub fn request(method: &str, uri: &str) -> Request<Body> {
    Request::builder().method(method).uri(uri).body(Body::empty()).unwrap()
}

/// A response, read to its end.
#[derive(Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    pub async fn read(response: Response<Incoming>) -> hyper::Result<Self> {
        let (parts, body) = response.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok(Self { status: parts.status, headers: parts.headers, body })
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
}

/// Serves `app` on a free port, until the test's runtime ends.
pub async fn serve(app: Router) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, app).await });
    address
}

/// A protocol that a client speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Http1,
    Http2,
}

/// One HTTP connection. Dropping it cuts the connection without a graceful close.
#[derive(Debug)]
pub struct Connection {
    sender: Sender,
    driver: AbortHandle,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Connection {
    pub async fn open(address: SocketAddr, version: Version) -> Self {
        let io = TokioIo::new(TcpStream::connect(address).await.unwrap());
        match version {
            Version::Http1 => {
                let (sender, connection) = http1::handshake(io).await.unwrap();
                let driver = tokio::spawn(async move { drop(connection.await) }).abort_handle();
                Self { sender: Sender::Http1(sender), driver }
            }
            Version::Http2 => {
                let handshake = http2::handshake(TokioExecutor::new(), io);
                let (sender, connection) = handshake.await.unwrap();
                let driver = tokio::spawn(async move { drop(connection.await) }).abort_handle();
                Self { sender: Sender::Http2(sender), driver }
            }
        }
    }

    /// Sends all `requests` concurrently, as streams of this HTTP/2 connection.
    pub async fn send_all(&self, requests: impl Iterator<Item = Request<Body>>) -> Vec<StatusCode> {
        let Sender::Http2(sender) = &self.sender else { panic!("HTTP/1 has no streams") };
        let mut calls = JoinSet::new();
        for mut request in requests {
            *request.uri_mut() = format!("http://localhost{}", request.uri()).parse().unwrap();
            let response = sender.clone().send_request(request);
            calls.spawn(async { Answer::read(response.await.unwrap()).await.unwrap().status });
        }
        calls.join_all().await
    }

    pub async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        let mut request = request;
        if let (None, Sender::Http1(_)) = (request.headers().get("host"), &self.sender) {
            request.headers_mut().insert("host", "localhost".parse().unwrap());
        }
        if let Sender::Http2(_) = self.sender {
            let uri = format!("http://localhost{}", request.uri());
            *request.uri_mut() = uri.parse().unwrap();
        }
        match &mut self.sender {
            Sender::Http1(sender) => sender.send_request(request).await,
            Sender::Http2(sender) => sender.send_request(request).await,
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Sends one request on a connection of its own and reads the response to its end.
pub async fn fetch(address: SocketAddr, request: Request<Body>) -> hyper::Result<Answer> {
    let mut connection = Connection::open(address, Version::Http1).await;
    Answer::read(connection.send(request).await?).await
}
