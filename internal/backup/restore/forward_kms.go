package restore

import (
	"fmt"

	"holdfast.dev/holdfast/internal/pki/kmskeys"
)

// previousKMSKey carries over the creation time of a key. The row never changes.
func (c *carry) previousKMSKey(r change) error {
	if c.currentValue(r.key) == nil {
		c.rows[r.key] = r.after
	}
	return nil
}

// disabledKMSKey never disables a key, because the restored data may still be encrypted with a key
// that was disabled later. A key that was enabled later is enabled, because a client needed it.
func (c *carry) disabledKMSKey(r change) error {
	id, disabled := r.name(2), c.currentValue(r.key) != nil
	switch {
	case r.after == nil:
		delete(c.undone, [2]string{"kms-key-disabled", id})
		if disabled {
			c.rows[r.key] = nil
			c.kept.add(topic{"kms-key-enabled", "KMS keys that were enabled again"}, id)
		}
	case !disabled && r.changed():
		c.reportUndone("kms-key-disabled", id, fmt.Sprintf("the KMS key %s was disabled after the restore point, and is enabled again because restored objects may use it; "+
			"rewrite the objects before you disable the key", id), "holdfast kms disable "+id)
	}
	return nil
}

// reportNeededKMSKeys reports the keys that stay disabled although restored objects use them. Such
// a key was already disabled at the restore point.
func (c *carry) reportNeededKMSKeys() error {
	rows, err := RowsOf(c.m)(kindOf(kmskeys.DisabledPrefix).span())
	if err != nil {
		return err
	}
	counts := map[string]int64{}
	for _, kv := range rows {
		if key := string(kv.Key); c.currentValue(key) != nil {
			counts[key[len(kmskeys.DisabledPrefix):]] = 0
		}
	}
	var from []byte
	for more := len(counts) > 0; more; more = from != nil {
		if from, err = c.m.CountKMSObjects(from, counts); err != nil {
			return err
		}
	}
	for id, n := range counts {
		if n > 0 {
			c.reportUndone("kms-key-needed", id, fmt.Sprintf("the KMS key %s is disabled, so API servers cannot read the restored objects that use it (%d)", id, n), "holdfast kms enable "+id)
		}
	}
	return nil
}
