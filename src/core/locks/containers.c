/*
 * containers.c: a hash map with chaining (containers.h).
 */
#include "containers.h"

#define BUCKETS_MIN 64
#define BUCKETS_KEPT 4096 /* an empty map gives back a larger array */

/* The finalizer of splitmix64. */
uint64_t locks__mix(uint64_t key)
{
	key = (key ^ (key >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
	key = (key ^ (key >> 27)) * UINT64_C(0x94d049bb133111eb);
	return key ^ (key >> 31);
}

static LockMapLink **bucket_of(LockMap *map, uint64_t key)
{
	return map->buckets != NULL ? &map->buckets[locks__mix(key) & map->mask] : &map->only;
}

LockMapLink *locks__map_find(const LockMap *map, uint64_t key)
{
	LockMapLink *link = *bucket_of((LockMap *) map, key);

	while (link != NULL && link->key != key)
		link = link->next;
	return link;
}

static void push_link(LockMap *map, LockMapLink *link)
{
	LockMapLink **bucket = bucket_of(map, link->key);

	link->next = *bucket;
	*bucket = link;
}

static void grow_map(LockMap *map)
{
	LockMap old = *map;
	uint64_t size = map->buckets != NULL ? 4 * (map->mask + 1) : BUCKETS_MIN;
	LockMapLink **buckets = nd_zalloc(size * sizeof(LockMapLink *));

	if (buckets == NULL)
		return;
	*map = (LockMap){.buckets = buckets, .mask = size - 1, .count = old.count};
	for (uint64_t i = 0; i <= old.mask; i++)
	{
		LockMapLink *next = old.buckets != NULL ? old.buckets[i] : old.only;

		while (next != NULL)
		{
			LockMapLink *link = next;

			next = link->next;
			push_link(map, link);
		}
	}
	nd_free(old.buckets);
}

void locks__map_add(LockMap *map, LockMapLink *link, uint64_t key)
{
	if (map->count > map->mask)
		grow_map(map);
	link->key = key;
	push_link(map, link);
	map->count++;
}

void locks__map_remove(LockMap *map, LockMapLink *link)
{
	LockMapLink **at = bucket_of(map, link->key);

	while (*at != link)
		at = &(*at)->next;
	*at = link->next;
	link->key = 0;
	if (--map->count == 0 && map->mask >= BUCKETS_KEPT)
		locks__map_free(map);
}

void locks__map_free(LockMap *map)
{
	nd_free(map->buckets);
	*map = (LockMap){0};
}
