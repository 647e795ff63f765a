/* `orlop:scheduler/placing` in the canonical ABI, beside the template for schedulers: pods of the namespace `closed` are
 * rejected in Permit. An interface is exported as a whole; of the other hooks the host calls those that the manifest
 * declares, which are none here. */
#include "scheduler.h"

/* Most of a placement is of no interest. */
#pragma clang diagnostic ignored "-Wunused-parameter"

#define PLACING "orlop:scheduler/placing@2.0.0#"
#define AFTER(function) ORLOP_EXPORT("cabi_post_" PLACING function) void
/* Of a record that is an argument, the fields come one after the other. */
#define PLACEMENT \
    uint64_t pod, char *namespace, uint32_t namespace_length, char *name, uint32_t name_length, char *uid, \
        uint32_t uid_length, char *fields, uint32_t fields_length, uint32_t slot, char *node, uint32_t node_length

/* Codes of a verdict. */
enum { ALLOW, WAIT, REJECT };

typedef struct {
    uint64_t pod;
    uint32_t code;
    orlop_string message;
} decision;

ORLOP_LIST(decision, decisions);
ORLOP_LIST(orlop_bytes, writes);

typedef struct {
    uint32_t code;
    uint32_t timeout_milliseconds;
    orlop_string message;
} verdict;

/* `result<_, string>` */
static struct {
    uint8_t failed;
    orlop_string error;
} reserved;

static decisions others;

static struct {
    verdict verdict;
    decisions others;
} permitted;

static struct {
    verdict verdict;
    writes writes;
} pre_bound;

/* Code 0: the host binds. */
static struct {
    uint32_t code;
    writes writes;
} bound;

ORLOP_EXPORT(PLACING "reserve") void *export_reserve(PLACEMENT) { return &reserved; }

ORLOP_EXPORT(PLACING "unreserve") void *export_unreserve(PLACEMENT) { return &others; }

ORLOP_EXPORT(PLACING "permit") void *export_permit(PLACEMENT) {
    permitted.verdict = (verdict){.code = ALLOW};
    if (orlop_equal((orlop_string){namespace, namespace_length}, ORLOP_TEXT("closed"))) {
        permitted.verdict = (verdict){REJECT, 0, ORLOP_TEXT("the namespace closed takes no pods")};
    }
    return &permitted;
}

ORLOP_EXPORT(PLACING "pre-bind") void *export_pre_bind(PLACEMENT) { return &pre_bound; }

ORLOP_EXPORT(PLACING "bind") void *export_bind(PLACEMENT) { return &bound; }

ORLOP_EXPORT(PLACING "post-bind") void export_post_bind(PLACEMENT) { orlop_end_call(); }

AFTER("reserve") after_reserve(void *answer) { orlop_end_call(); }
AFTER("unreserve") after_unreserve(void *answer) { orlop_end_call(); }
AFTER("permit") after_permit(void *answer) { orlop_end_call(); }
AFTER("pre-bind") after_pre_bind(void *answer) { orlop_end_call(); }
AFTER("bind") after_bind(void *answer) { orlop_end_call(); }
