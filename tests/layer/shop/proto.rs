//! The server side of `shop.proto`, with the names and signatures that `tonic-prost-build` gives
//! it. It is written out, so that the tests need no generator.

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Item {
    #[prost(uint64, tag = "1")]
    pub(crate) sku_id: u64,
    #[prost(bool, tag = "2")]
    pub(crate) commit: bool,
}

pub(crate) mod stock_server {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use bytes::Bytes;
    use futures_util::Stream;
    use futures_util::future::BoxFuture;
    use tonic::server::{Grpc, NamedService};
    use tonic::{Request, Response, Result, Status, Streaming};
    use tonic_prost::ProstCodec;
    use tower::{BoxError, Service, service_fn};

    use super::Item;

    #[tonic::async_trait]
    pub(crate) trait Stock: Send + Sync + 'static {
        type ImportStream: Stream<Item = Result<Item>> + Send + 'static;

        async fn sell(&self, request: Request<Item>) -> Result<Response<Item>>;
        async fn audit(&self, request: Request<Item>) -> Result<Response<Item>>;
        async fn import(
            &self,
            request: Request<Streaming<Item>>,
        ) -> Result<Response<Self::ImportStream>>;
    }

    pub(crate) struct StockServer<T>(Arc<T>);

    impl<T> StockServer<T> {
        pub(crate) fn new(stock: T) -> Self {
            Self(Arc::new(stock))
        }
    }

    impl<T> Clone for StockServer<T> {
        fn clone(&self) -> Self {
            Self(Arc::clone(&self.0))
        }
    }

    impl<T> NamedService for StockServer<T> {
        const NAME: &'static str = "shop.Stock";
    }

    impl<T: Stock, B> Service<http::Request<B>> for StockServer<T>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        type Response = http::Response<tonic::body::Body>;
        type Error = Infallible;
        type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<B>) -> Self::Future {
            let (stock, request) = (Arc::clone(&self.0), request.map(tonic::body::Body::new));
            let mut grpc = Grpc::new(ProstCodec::<Item, Item>::default());
            macro_rules! call {
                ($kind:ident, $method:ident) => {{
                    let method = service_fn(move |call| {
                        let stock = Arc::clone(&stock);
                        async move { stock.$method(call).await }
                    });
                    Box::pin(async move { Ok(grpc.$kind(method, request).await) })
                }};
            }
            match request.uri().path() {
                "/shop.Stock/Sell" => call!(unary, sell),
                "/shop.Stock/Audit" => call!(unary, audit),
                "/shop.Stock/Import" => call!(streaming, import),
                _ => Box::pin(async { Ok(Status::unimplemented("").into_http()) }),
            }
        }
    }
}
