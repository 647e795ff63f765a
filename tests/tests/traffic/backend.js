// Says what it was asked: by HTTP/1 on 9001 and 9002, and by HTTP/2 on 9003.
const answer = (request, response) => {
  let bytes = 0;
  request.on("data", (chunk) => (bytes += chunk.length));
  request.on("end", () => {
    if (request.url.endsWith("/silent")) return;
    response.addTrailers({ "grpc-status": "0" });
    response.end(JSON.stringify({ port: request.socket.localPort, path: request.url, bytes, ...request.headers }));
  });
};
const echo = (_request, socket) => {
  socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n");
  socket.on("error", () => {}).pipe(socket);
};
for (const port of [9001, 9002]) require("http").createServer(answer).on("upgrade", echo).listen(port);
require("http2").createServer(answer).listen(9003);
