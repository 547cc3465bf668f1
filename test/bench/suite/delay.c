/*
 * delay.c: a delay line. `delay PORT` accepts connections on the listening socket that is its
 * standard input, and forwards them to that loopback port. It holds all data for
 * Hardware.one_way_us in each direction. It exits with its parent.
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <sys/prctl.h>

#include "hardware.h"

#define PACKETS_MAX 512

typedef struct Packet
{
	uint64_t due_us;
	ssize_t len; /* 0 or less means that the sender has closed the connection */
	char bytes[1 << 16];
} Packet;

typedef struct Direction
{
	int from;
	int to;
} Direction;

static Hardware *hardware;

static void *allocate(size_t size)
{
	void *memory = malloc(size);

	if (memory == NULL)
		abort();
	return memory;
}

static void *forward_data(void *argument)
{
	const Direction *direction = argument;
	Packet *ring = allocate(PACKETS_MAX * sizeof(Packet));
	uint64_t received = 0;
	uint64_t sent = 0;
	bool closed = false;

	while (!closed || sent < received)
	{
		bool can_receive = !closed && received - sent < PACKETS_MAX;
		struct pollfd input = {can_receive ? direction->from : -1, POLLIN, 0};
		const Packet *next = sent < received ? &ring[sent % PACKETS_MAX] : NULL;
		uint64_t now = now_us();
		struct timespec timeout = timespec_from_us(next != NULL ? next->due_us - now : 0);

		if (next != NULL && next->due_us <= now)
		{
			if (next->len <= 0 || send(direction->to, next->bytes, next->len, MSG_NOSIGNAL) < 0)
				shutdown(direction->to, SHUT_RDWR);
			sent++;
		}
		else if (ppoll(&input, 1, next != NULL ? &timeout : NULL, NULL) > 0)
		{
			Packet *packet = &ring[received++ % PACKETS_MAX];

			packet->len = read(direction->from, packet->bytes, sizeof(packet->bytes));
			packet->due_us = now_us() + hardware->one_way_us;
			closed = packet->len <= 0;
		}
	}
	free(ring);
	return NULL;
}

static void *serve_connection(void *argument)
{
	Direction *forward = argument;
	Direction backward = {forward->to, forward->from};
	pthread_t other;

	if (pthread_create(&other, NULL, forward_data, &backward) != 0)
		abort();
	forward_data(forward);
	pthread_join(other, NULL);
	close(forward->from);
	close(forward->to);
	free(forward);
	return NULL;
}

int main(int argc, char **argv)
{
	struct sockaddr_in target = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
	int on = 1;

	hardware = hardware_map();
	if (argc != 2 || hardware == NULL)
		return 2;
	target.sin_port = htons(atoi(argv[1]));
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	prctl(PR_SET_TIMERSLACK, 1000);
	for (;;)
	{
		int client = accept(STDIN_FILENO, NULL, NULL);
		int server = socket(AF_INET, SOCK_STREAM, 0);
		Direction *direction;
		pthread_t thread;

		if (client < 0 || server < 0)
			return 1;
		setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		if (connect(server, (struct sockaddr *) &target, sizeof(target)) != 0)
			shutdown(client, SHUT_RDWR);
		direction = allocate(sizeof(Direction));
		*direction = (Direction){client, server};
		if (pthread_create(&thread, NULL, serve_connection, direction) != 0)
			abort();
		pthread_detach(thread);
	}
}
