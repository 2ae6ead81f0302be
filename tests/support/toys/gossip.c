/* The program of `gossip.py`, for an image that contains nothing else. Usage: gossip PORT PEER... */

#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static int open_socket(int kind, int port) {
    struct sockaddr_in anywhere = {.sin_family = AF_INET, .sin_port = htons(port)};
    int own = socket(AF_INET, kind, 0), yes = 1;
    setsockopt(own, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(own, (struct sockaddr *)&anywhere, sizeof anywhere) != 0) {
        perror("bind");
        exit(1);
    }
    return own;
}

/* Answer one frame with the peers that were heard in the last 300 ms, as JSON. */
static void answer(int client, int peers, char **names, const double *heard) {
    struct timeval patience = {.tv_usec = 200000};
    char request[1024], reply[4096] = "[";
    setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    if (recv(client, request, sizeof request, 0) > 0) {
        for (int i = 0; i < peers; i++)
            if (now() - heard[i] < 0.3)
                sprintf(reply + strlen(reply), "%s\"%s\"", strlen(reply) > 1 ? "," : "", names[i]);
        strcat(reply, "]");
        uint32_t length = htonl(strlen(reply));
        send(client, &length, 4, MSG_MORE);
        send(client, reply, strlen(reply), 0);
    }
    close(client);
}

int main(int count, char **arguments) {
    int port = atoi(arguments[1]), peers = count - 2;
    int server = open_socket(SOCK_STREAM, port), gossip = open_socket(SOCK_DGRAM, port);
    double heard[64] = {0}, next = 0;
    struct pollfd both[] = {{.fd = server, .events = POLLIN}, {.fd = gossip, .events = POLLIN}};

    signal(SIGPIPE, SIG_IGN);
    listen(server, 16);
    puts("listening");
    fflush(stdout);
    for (;;) {
        poll(both, 2, 10);
        if (both[0].revents)
            answer(accept(server, NULL, NULL), peers, arguments + 2, heard);
        if (both[1].revents) {
            struct sockaddr_in sender;
            socklen_t size = sizeof sender;
            char byte;
            recvfrom(gossip, &byte, 1, 0, (struct sockaddr *)&sender, &size);
            for (int i = 0; i < peers; i++)
                if (strcmp(inet_ntoa(sender.sin_addr), arguments[i + 2]) == 0)
                    heard[i] = now();
        }
        if (now() > next) {
            next = now() + 0.05;
            for (int i = 0; i < peers; i++) {
                struct sockaddr_in peer = {.sin_family = AF_INET, .sin_port = htons(port)};
                inet_aton(arguments[i + 2], &peer.sin_addr);
                sendto(gossip, "!", 1, 0, (struct sockaddr *)&peer, sizeof peer);
            }
        }
    }
}
