/*
 * addresses.c: changes the tables in which the addresses of the server's functions are looked up.
 *
 * These are PostgreSQL's table of built-in functions, and the tables of the dynamic linker. They are
 * constant data, so their pages are normally read-only. The pages are private to the process, and no
 * file changes.
 *
 * Invariants:
 * 1. A page is writable afterward only if the loader made it so, because it can also hold other data.
 * 2. No page is made executable, which hardened systems refuse. The tables share no page with code,
 *    but some linkers put the symbol table in the segment of the code.
 */
#include "redirect.h"

#include "utils/fmgrtab.h"

#include <dlfcn.h>
#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

typedef struct MemoryPage
{
	uintptr_t start;
	uintptr_t size;
	bool is_read_only;
} MemoryPage;

static int find_protection(struct dl_phdr_info *object, size_t size, void *arg)
{
	MemoryPage *page = arg;

	for (int i = 0; i < object->dlpi_phnum; i++)
	{
		const ElfW(Phdr) *segment = &object->dlpi_phdr[i];
		uintptr_t start = object->dlpi_addr + segment->p_vaddr;
		uintptr_t end = start + segment->p_memsz;

		if (page->start + page->size <= start || page->start >= end)
			continue;
		if (segment->p_type == PT_LOAD)
			page->is_read_only = (segment->p_flags & PF_W) == 0;
		/* The loader protects this segment after relocation, except for a partial last page. */
		if (segment->p_type == PT_GNU_RELRO && page->start + page->size <= end)
		{
			page->is_read_only = true;
			return 1;
		}
	}
	return 0;
}

static void protect_page(const MemoryPage *page, int protection)
{
	if (mprotect((void *) page->start, page->size, protection) != 0)
		ereport(ERROR, (errcode(ERRCODE_SYSTEM_ERROR),
						errmsg("could not redirect a built-in function: %m"),
						errdetail("nodedb must redirect nextval() and other functions, which would "
								  "otherwise act on only one node."),
						errhint("Allow the server to call mprotect() on its own read-only data.")));
}

static void write_address(volatile uintptr_t *place, uintptr_t address)
{
	MemoryPage page = {.size = (uintptr_t) sysconf(_SC_PAGESIZE)};

	page.start = TYPEALIGN_DOWN(page.size, place);
	(void) dl_iterate_phdr(find_protection, &page);
	if (page.is_read_only)
		protect_page(&page, PROT_READ | PROT_WRITE);
	*place = address;
	if (page.is_read_only)
		protect_page(&page, PROT_READ);
}

PGFunction addresses_replace_builtin(Oid function, PGFunction address)
{
	const FmgrBuiltin *entry = &fmgr_builtins[fmgr_builtin_oid_index[function]];
	PGFunction previous = entry->func;

	write_address((uintptr_t *) &entry->func, (uintptr_t) address);
	return previous;
}

/* ---- the dynamic linker ---- */

static uintptr_t dynamic_value(const struct link_map *library, ElfW(Sxword) tag)
{
	for (const ElfW(Dyn) *entry = library->l_ld; entry->d_tag != DT_NULL; entry++)
		if (entry->d_tag == tag)
			return entry->d_un.d_val;
	return 0;
}

/* A relocation of either format begins with the offset of its place. */
static void rebind_relocations(const struct link_map *library, uintptr_t table, size_t bytes,
							   bool has_addends, uintptr_t original, uintptr_t replacement)
{
	size_t step = has_addends ? sizeof(ElfW(Rela)) : sizeof(ElfW(Rel));

	if (table == 0)
		return;
	/* On most architectures, the loader has already added the library's address. */
	if (table < library->l_addr)
		table += library->l_addr;
	for (size_t at = 0; at < bytes; at += step)
	{
		const ElfW(Rel) *relocation = (const ElfW(Rel) *) (table + at);
		uintptr_t *place = (uintptr_t *) (library->l_addr + relocation->r_offset);

		if (PointerIsAligned(place, uintptr_t) && *place == original)
			write_address(place, replacement);
	}
}

/* PostgreSQL loads libraries with RTLD_NOW, so none of their references is still unresolved. */
static void rebind_library(const struct link_map *library, uintptr_t original,
						   uintptr_t replacement)
{
	rebind_relocations(library, dynamic_value(library, DT_JMPREL),
					   dynamic_value(library, DT_PLTRELSZ),
					   dynamic_value(library, DT_PLTREL) == DT_RELA, original, replacement);
	rebind_relocations(library, dynamic_value(library, DT_RELA), dynamic_value(library, DT_RELASZ),
					   true, original, replacement);
	rebind_relocations(library, dynamic_value(library, DT_REL), dynamic_value(library, DT_RELSZ),
					   false, original, replacement);
}

static void *describe_address(void *address, int part)
{
	Dl_info info;
	void *description = NULL;

	if (dladdr1(address, &info, &description, part) == 0 || description == NULL)
		elog(ERROR, "the dynamic linker does not know the function at %p", address);
	return description;
}

void addresses_replace_symbol(void *original, void *replacement)
{
	const struct link_map *server = describe_address(original, RTLD_DL_LINKMAP);
	const struct link_map *own =
		describe_address((void *) addresses_replace_symbol, RTLD_DL_LINKMAP);
	ElfW(Sym) *symbol = describe_address(original, RTLD_DL_SYMENT);

	for (const struct link_map *library = server->l_next; library != NULL;
		 library = library->l_next)
		if (library != own)
			rebind_library(library, (uintptr_t) original, (uintptr_t) replacement);
	write_address((uintptr_t *) &symbol->st_value, (uintptr_t) replacement - server->l_addr);
}
