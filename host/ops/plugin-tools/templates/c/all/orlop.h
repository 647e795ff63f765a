/* The runtime support for every C plugin: ABI types, memory, strings, JSON and logging.
 *
 * The structures follow WebAssembly's canonical ABI, which matches the C layout on wasm32. WIT lists and records
 * are therefore used directly, without copies or a bindings generator. */
#ifndef ORLOP_H
#define ORLOP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define ORLOP_EXPORT(name) __attribute__((export_name(name)))
/* Marks a function that a plugin may override. */
#define ORLOP_DEFAULT __attribute__((weak))

/* `list<T>` */
#define ORLOP_LIST(type, name) \
    typedef struct { \
        type *items; \
        uint32_t length; \
    } name

ORLOP_LIST(uint8_t, orlop_bytes);
ORLOP_LIST(uint32_t, orlop_u32s);
ORLOP_LIST(uint64_t, orlop_u64s);
ORLOP_LIST(int64_t, orlop_s64s);
/* `string`, and `list<u8>` that holds JSON: UTF-8, not null-terminated. */
ORLOP_LIST(char, orlop_string);
ORLOP_LIST(orlop_string, orlop_strings);

/* The lifecycle. To fail, set `*error` and return false. lifecycle.c provides defaults. */
bool plugin_init(orlop_string config, orlop_string *error);
bool plugin_self_test(orlop_string *error);

/* Allocates zeroed memory that lives until the end of the call. Use it for arguments and results. */
void *orlop_scratch(size_t size);

/* Allocates zeroed memory that lives until it is freed. Sizes are rounded up to a power of two, and freed blocks
 * are reused. */
void *orlop_new(size_t size);
void orlop_free(void *memory);

/* Grows an array to at least `wanted` items of `size` bytes, zeroes the new items and updates `*capacity`. */
void *orlop_grow(void *memory, uint32_t *capacity, uint32_t wanted, size_t size);

/* Ends the call. The glue code calls this after the host has read the result. */
void orlop_end_call(void);

/* Strings: from a literal, by concatenation, from a decimal number, and as a copy to release with
 * `orlop_free(copy.items)`. */
#define ORLOP_TEXT(literal) ((orlop_string){(char *)(literal), sizeof(literal) - 1})
#define ORLOP_JOIN(...) \
    orlop_join((const orlop_string[]){__VA_ARGS__}, sizeof((orlop_string[]){__VA_ARGS__}) / sizeof(orlop_string))
orlop_string orlop_join(const orlop_string *parts, uint32_t count);
orlop_string orlop_decimal(int64_t number);
orlop_string orlop_keep(orlop_string text);
bool orlop_equal(orlop_string a, orlop_string b);
bool orlop_starts_with(orlop_string text, orlop_string start);
orlop_string orlop_skip(orlop_string text, uint32_t count);
/* Parses a decimal integer of at most 18 digits. Returns false for anything else. */
bool orlop_number(orlop_string text, int64_t *number);

/* JSON is not parsed into a tree: a value is a slice of the original text.
 *
 * `ORLOP_GET(pod, &value, "metadata", "name")` finds the value at a path of keys, and returns false if there is
 * none. It only descends into objects, and does not match keys that contain escapes. */
#define ORLOP_GET(json, value, ...) orlop_json_get((json), (value), (const char *const[]){__VA_ARGS__, NULL})
bool orlop_json_get(orlop_string json, orlop_string *value, const char *const *path);
/* Decodes a JSON string. Returns false for other values. */
bool orlop_json_text(orlop_string value, orlop_string *text);
/* Returns the next item of an array. Initialize `rest` with the array; each call advances it. */
bool orlop_json_next(orlop_string *rest, orlop_string *item);
/* Encodes text as a quoted JSON string. */
orlop_string orlop_json_quote(orlop_string text);

/* Log levels. */
enum { ORLOP_ERROR, ORLOP_WARN, ORLOP_INFO, ORLOP_DEBUG, ORLOP_TRACE };
void orlop_log(uint32_t level, orlop_string message);

/* Logs the message and traps. The host discards the instance and reports the failure. */
_Noreturn void orlop_panic(orlop_string message);

/* The compiler may call these. */
void *memcpy(void *restrict to, const void *restrict from, size_t size);
void *memmove(void *to, const void *from, size_t size);
void *memset(void *to, int byte, size_t size);
int memcmp(const void *a, const void *b, size_t size);

#endif
