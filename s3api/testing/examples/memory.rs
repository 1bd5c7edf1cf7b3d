//! Serves an in-memory store on `127.0.0.1:PORT` (default 9000), for testing clients manually.
//!
//! The access key is `trellis`, the secret `trellis-secret`, the region `us-east-1`.

use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::net::TcpListener;
use trellis_s3api::front::{S3Server, S3ServerConfig};
use trellis_s3api_testing::memory::MemoryStore;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let port = std::env::args().nth(1).and_then(|port| port.parse().ok()).unwrap_or(9000);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let store = MemoryStore::new().with_key("trellis", "trellis-secret");
    let server = S3Server::new(Arc::new(store), S3ServerConfig::default());
    let stop = async {
        // If the handler cannot be installed, the server stops at once.
        let _ = tokio::signal::ctrl_c().await;
    };
    server.serve(vec![listener], stop).await;
    Ok(())
}
