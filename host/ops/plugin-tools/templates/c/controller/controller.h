/* The interface `orlop:controller/reconciler` in C. wit/controller.wit documents requests and plans. */
#ifndef ORLOP_CONTROLLER_H
#define ORLOP_CONTROLLER_H

#include "orlop.h"

/* Reconciles one key. `item` is the key with its objects, as JSON. `now` is in milliseconds since
 * 1970-01-01T00:00:00Z. Returns the plan as JSON, or `{}` if there is nothing to do, in scratch memory or the
 * plugin's own. */
orlop_string plugin_reconcile(orlop_string item, int64_t now);

#endif
