//! Forwards an established connection of the [relay](super::relay).

use std::io;

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split},
    net::TcpStream,
};

use super::relay::frame;
use crate::os;

/// Passes on the connect `response`, and then all bytes in both directions.
pub(super) async fn forward(
    client: &mut TcpStream,
    server: impl AsyncRead + AsyncWrite + Send,
    response: &[u8],
) -> io::Result<()> {
    client.set_nodelay(true)?;
    client.write_all(&frame(response)).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = split(server);
    let requests = async {
        let mut buffer = vec![0; 8192];
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            // `zookeeper-client` leaves Nagle's algorithm on, so its next request waits for this
            // ACK. A delayed ACK would come only with the server's reply.
            os::acknowledge_now(from_client.as_ref());
            to_server.write_all(&buffer[..length]).await?;
            to_server.flush().await?;
        }
        Ok(())
    };
    tokio::select! { biased;
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
        ended = requests => ended,
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::{env::consts::OS, net::TcpListener};

    use super::*;

    #[tokio::test]
    async fn a_pipelined_request_does_not_wait_for_the_previous_reply() {
        const ROUNDS: usize = 40;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = listener.accept().unwrap();
        accepted.set_nonblocking(true).unwrap();
        let mut relayed = TcpStream::from_std(accepted.try_clone().unwrap()).unwrap();
        let (upstream, mut server) = tokio::io::duplex(64);
        crate::task::spawn(async move { forward(&mut relayed, upstream, b"").await });
        assert_eq!(client.read_u32().await.unwrap(), 0);

        let mut delayed = 0;
        for _ in 0..ROUNDS {
            client.write_u8(1).await.unwrap();
            assert_eq!(server.read_u8().await.unwrap(), 1);
            // The relay cannot run between these two lines, and loopback delivers within the write.
            client.try_write(&[2]).unwrap();
            delayed += usize::from(accepted.peek(&mut [0]).is_err());
            assert_eq!(server.read_u8().await.unwrap(), 2);
            server.write_u8(3).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 3);
        }
        assert!(OS != "linux" || delayed < ROUNDS / 4, "{delayed} waited");
    }
}
