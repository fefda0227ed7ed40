// A server as C textbooks write it: blocking calls, and one request on each connection.

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

int main(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(getenv("PORT")))};
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1, count = 0;
    if (listener < 0 || setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 16) < 0) {
        perror("listen");
        return 1;
    }
    for (int client; (client = accept(listener, NULL, NULL)) >= 0; close(client)) {
        char request[4096] = {0}, method[16], path[256], response[512];
        if (read(client, request, sizeof request - 1) > 0 && sscanf(request, "%15s %255s", method, path) == 2) {
            int length = snprintf(response, sizeof response, "HTTP/1.0 200 OK\r\n\r\n%s %s %d", method, path, ++count);
            write(client, response, length);
        }
    }
    printf("accept failed with %s\n", errno == EINVAL ? "EINVAL" : strerror(errno));
    return 0;
}
