/*
 * diagnose_http.c: reports that the HTTP endpoints are configured but not available.
 */
#include "diagnose.h"
#include "state/member/http_listen.h"

bool diagnose_http(Diagnosis *t)
{
	char problem[HTTP_PROBLEM_BYTES];

	if (!http_listen_get_problem(problem))
		return false;
	t->state = psprintf("running, but without its HTTP endpoints: %s", problem);
	t->clients = "Load balancers that check /ready consider this node down, and Prometheus gets "
				 "no metrics from it. Direct connections are not affected.";
	t->remedy = "Free the address, or change nodedb.http_listen and restart the server. The node "
				"keeps trying to listen.";
	return true;
}
