package lifecycle

import (
	"fmt"
	"net/http"
)

// undo deletes some keys outside the writer's prefix, and brings them back from the history.
func (w *world) undo() {
	const keys = 3
	prefix := fmt.Sprintf("undo/%d", w.step)
	span := map[string][]byte{"key": []byte(prefix + "/"), "range_end": []byte(prefix + "0")}
	var answer struct {
		Header struct {
			Revision int64 `json:",string"`
		}
		Kvs []etcdEntry
	}
	read := func() {
		answer.Kvs = nil
		w.awaitQuickly("true", func() error { return w.admin().call(http.MethodPost, "/v3/kv/range", span, &answer) })
	}
	for i := range keys {
		w.eventually("on %s ctl put %s/%d %[2]s/%[3]d", w.admin(), prefix, i)
	}
	read()
	w.eventually("on %s ctl del --prefix %s/", w.admin(), prefix)
	w.administer("undo --prefix %s/ --at %d --yes", prefix, answer.Header.Revision)
	if read(); len(answer.Kvs) != keys {
		failf("%s/ has %d keys after the undo, want %d", prefix, len(answer.Kvs), keys)
	}
	for _, kv := range answer.Kvs {
		if string(kv.Value) != string(kv.Key) {
			failf("%s is %q after the undo, want the key's name", kv.Key, kv.Value)
		}
	}
}
