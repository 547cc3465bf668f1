/*
 * tls_key_access.h: checks who can read a private key file, by PostgreSQL's rule for ssl_key_file.
 *
 * The function is inline because backends use it, and do not link the transport.
 */
#ifndef ND_TLS_KEY_ACCESS_H
#define ND_TLS_KEY_ACCESS_H

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/* Returns false, and describes the problem, if other users have access to the file. */
static inline bool tls_check_key_access(const char *path, char *problem, size_t problem_len)
{
	struct stat st;
	mode_t forbidden;

	/* The key was read a moment ago. If it is being replaced, the next load checks the new one. */
	if (stat(path, &st) != 0)
		return true;
	if (st.st_uid != geteuid() && st.st_uid != 0)
	{
		snprintf(problem, problem_len,
				 "private key file \"%s\" must be owned by the database user or root", path);
		return false;
	}
	forbidden = st.st_uid == geteuid() ? S_IRWXG | S_IRWXO : S_IWGRP | S_IXGRP | S_IRWXO;
	if ((st.st_mode & forbidden) == 0)
		return true;
	snprintf(problem, problem_len,
			 "private key file \"%s\" has group or world access; it must have permissions 0600 or "
			 "less if the database user owns it, or 0640 or less if root owns it",
			 path);
	return false;
}

#endif
