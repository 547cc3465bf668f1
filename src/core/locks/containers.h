/*
 * containers.h: the intrusive list and hash map of the lock service.
 *
 * Invariant: adding an item never fails. A map that cannot grow only gets slower.
 */
#ifndef ND_LOCKS_CONTAINERS_H
#define ND_LOCKS_CONTAINERS_H

#include "../base/base.h"

#define LOCKS_ITEM(link, type, member) ((type *) (void *) ((char *) (link) -offsetof(type, member)))

/* A circular list. The same type is its head and the link in an item. */
typedef struct LockList
{
	struct LockList *prev;
	struct LockList *next;
} LockList;

/* The body may remove the current item, but no other. */
#define LOCKS_EACH(at, head)                                                                       \
	for (LockList *at = (head)->next, *at##_next = (at)->next; (at) != (head);                     \
		 (at) = at##_next, at##_next = (at)->next)

static inline void locks__list_init(LockList *head)
{
	head->prev = head->next = head;
}

static inline bool locks__list_empty(const LockList *head)
{
	return head->next == head;
}

static inline void locks__list_insert_after(LockList *at, LockList *link)
{
	link->prev = at;
	link->next = at->next;
	at->next->prev = link;
	at->next = link;
}

static inline void locks__list_append(LockList *head, LockList *link)
{
	locks__list_insert_after(head->prev, link);
}

static inline void locks__list_remove(LockList *link)
{
	link->prev->next = link->next;
	link->next->prev = link->prev;
}

typedef struct LockMapLink
{
	struct LockMapLink *next;
	uint64_t key;
} LockMapLink;

/* Zeroed, it is empty. */
typedef struct LockMap
{
	LockMapLink **buckets; /* NULL: `only` is the one bucket */
	LockMapLink *only;
	uint64_t mask;
	uint64_t count;
} LockMap;

uint64_t locks__mix(uint64_t key);
LockMapLink *locks__map_find(const LockMap *map, uint64_t key);
void locks__map_add(LockMap *map, LockMapLink *link, uint64_t key);
/* Sets the link's key to 0. An empty map needs no other cleanup than locks__map_free(). */
void locks__map_remove(LockMap *map, LockMapLink *link);
void locks__map_free(LockMap *map);

#endif
