/*
 * http_listen.c: checks nodedb.http_listen and registers the HTTP worker (http_listen.h).
 */
#include "http_listen.h"

#include "nodedb.h"
#include "state/worker/workers.h"

#include "storage/spin.h"
#include "utils/builtins.h"
#include "utils/guc.h"

#define HTTP_PORT_DEFAULT 6580

typedef struct HttpShared
{
	slock_t lock;
	char problem[HTTP_PROBLEM_BYTES]; /* written by the HTTP worker, under `lock` */
} HttpShared;

static HttpShared *http_shared = NULL;

static bool is_off(const char *value)
{
	bool on;

	return value == NULL || value[0] == '\0' || (parse_bool(value, &on) && !on);
}

bool http_listen_check(char **value, void **extra, GucSource source)
{
	HostPort address;
	char why[HOST_PORT_WHY_BYTES];
	bool on;

	if (is_off(*value))
		return true;
	if (parse_bool(*value, &on))
		GUC_check_errdetail("The setting needs the address to listen on.");
	else if (host_port_parse_bound(*value, HTTP_PORT_DEFAULT, &address, why))
		return true;
	else
		GUC_check_errdetail("The address is invalid: %s.", why);
	GUC_check_errhint("Use an address such as 10.0.0.1:%d or *:%d.", HTTP_PORT_DEFAULT,
					  HTTP_PORT_DEFAULT);
	return false;
}

void http_listen_init(void)
{
	if (!is_off(nodedb_http_listen))
		worker_register(WORKER_HTTP);
}

Size http_listen_shmem_size(void)
{
	return sizeof(HttpShared);
}

void http_listen_shmem_init(void *at, bool found)
{
	http_shared = at;
	if (found)
		return;
	SpinLockInit(&http_shared->lock);
	http_shared->problem[0] = '\0';
}

HostPort http_listen_address(void)
{
	HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	if (!host_port_parse_bound(nodedb_http_listen, HTTP_PORT_DEFAULT, &address, why))
		elog(ERROR, "invalid nodedb.http_listen: %s", why);
	return address;
}

void http_listen_set_problem(const char *problem)
{
	SpinLockAcquire(&http_shared->lock);
	strlcpy(http_shared->problem, problem, HTTP_PROBLEM_BYTES);
	SpinLockRelease(&http_shared->lock);
}

bool http_listen_get_problem(char problem[HTTP_PROBLEM_BYTES])
{
	SpinLockAcquire(&http_shared->lock);
	memcpy(problem, http_shared->problem, HTTP_PROBLEM_BYTES);
	SpinLockRelease(&http_shared->lock);
	return problem[0] != '\0';
}
