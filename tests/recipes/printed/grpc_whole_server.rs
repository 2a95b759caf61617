Server::builder().layer(lock.when(|call| call.uri().path() == "/shop.Stock/Audit").buffered())
