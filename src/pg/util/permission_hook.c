/*
 * permission_hook.c: the only file that changes ExecutorCheckPerms_hook (permission_hook.h).
 */
#include "permission_hook.h"

static ExecutorCheckPerms_hook_type replaced;

ExecutorCheckPerms_hook_type permission_hook_replace(ExecutorCheckPerms_hook_type hook)
{
	replaced = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = hook;
	return replaced;
}

bool permission_hook_skip_once(PG_CHECK_PERMISSIONS_PARAMETERS)
{
	ExecutorCheckPerms_hook = replaced;
	return true;
}
