package authority

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A change by hand records the permissions and values that it takes away, and `holdfast apply` never
// restores one of them. The records are written before the change and never deleted, so neither an
// interruption nor an outdated file can lose one.

// Issuing is what disabling a CA withdraws from the entry cas.NAME.
const Issuing = "issuing"

var errWithdrawn = fault.New(fault.Conflict, "the change would restore what an admin has withdrawn")

type declaredKey struct{}

// WithDeclared returns a context that states whether its changes come from `holdfast apply`.
func WithDeclared(ctx context.Context, declared bool) context.Context {
	return context.WithValue(ctx, declaredKey{}, declared)
}

func isDeclared(ctx context.Context) bool { return ctx.Value(declaredKey{}) == true }

// WithdrawalID identifies a permission or a value of an entry, such as cas.web.policy.
func WithdrawalID(entry, what string) string {
	return fmt.Sprintf("%s/%.16x", entry, sha256.Sum256([]byte(what)))
}

// Withdrawals returns the IDs of everything that has been withdrawn by hand.
func (a *Authority) Withdrawals(ctx context.Context) ([]string, error) {
	return a.namesUnder(ctx, caspace.WithdrawnRows)
}

func (b *base) namesUnder(ctx context.Context, prefix string) (names []string, err error) {
	err = b.space.Scan(ctx, caspace.Prefix(prefix), false, func(kv *mvcc.KV) error {
		names = append(names, string(kv.Key[len(prefix):]))
		return nil
	})
	return names, err
}

// GuardChange must precede an authorized change of an entry. It refuses a declared change that gives
// something withdrawn, and records what any other change takes.
func (b *base) GuardChange(ctx context.Context, entry string, gives, takes []string) error {
	if isDeclared(ctx) {
		digests, err := b.namesUnder(ctx, caspace.WithdrawnRows+entry+"/")
		for _, what := range gives {
			if slices.Contains(digests, path.Base(WithdrawalID(entry, what))) {
				return errWithdrawn.WithHint("remove %s from the file, or restore it by hand", what)
			}
		}
		return err
	}
	for some := range slices.Chunk(takes, maxRevocationsPerTxn) {
		var ops []state.Op
		for _, what := range some {
			ops = append(ops, state.Op{Put: caspace.Put([]byte(caspace.WithdrawnRows+WithdrawalID(entry, what)), []byte("{}"))})
		}
		if _, err := b.space.Txn(ctx, nil, ops...); err != nil {
			return err
		}
	}
	return nil
}

type previousSettingsKey struct{}

// WithPrevious returns a context whose change applies only to the settings with the given
// SettingsDigest. An empty digest matches all settings.
func WithPrevious(ctx context.Context, digest string) context.Context {
	return context.WithValue(ctx, previousSettingsKey{}, digest)
}

// SettingsDigest identifies the ACME or EST settings of a CA.
func SettingsDigest(settings any) string {
	data, _ := json.Marshal(settings) // settings are stored as JSON
	return fmt.Sprintf("%.16x", sha256.Sum256(data))
}

// GuardSettings is GuardChange for the section policy, acme or est of a CA. It also refuses an edit
// of outdated settings, which would undo another admin's change.
func (b *base) GuardSettings(ctx context.Context, ca, section string, before, after any) error {
	if read, _ := ctx.Value(previousSettingsKey{}).(string); read != "" {
		if now := SettingsDigest(before); now != read && now != SettingsDigest(after) {
			return pkitypes.ErrPolicyConflict.WithHint("review the current settings and try again: holdfast ca %s %s", section, ca)
		}
	}
	gives, err1 := NewValues(before, after)
	takes, err2 := NewValues(after, before)
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	return b.GuardChange(ctx, "cas."+ca+"."+section, gives, takes)
}

// NewValues lists the values and list items that the settings after have and the settings before
// lack, except for those that can only restrict access. The texts are part of the stored format.
func NewValues(before, after any) ([]string, error) {
	var trees [2]any
	data, err := json.Marshal([2]any{before, after})
	if err == nil {
		err = json.Unmarshal(data, &trees)
	}
	list := slices.DeleteFunc(newValues("", trees[0], trees[1]), func(v string) bool {
		return v == "on=false" || v == "external=true" || v == "wildcards=false"
	})
	slices.Sort(list)
	return slices.Compact(list), err
}

func newValues(key string, before, after any) (list []string) {
	had, _ := before.([]any)
	switch after := after.(type) {
	case map[string]any:
		old, _ := before.(map[string]any)
		for _, k := range slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(after)) {
			list = append(list, newValues(strings.TrimPrefix(key+"."+k, "."), old[k], after[k])...)
		}
	case []any:
		for _, item := range after {
			if !slices.ContainsFunc(had, func(h any) bool { return reflect.DeepEqual(h, item) }) {
				list = append(list, fmt.Sprintf("%s=%v", key, item))
			}
		}
	default:
		if before != after {
			list = append(list, fmt.Sprintf("%s=%v", key, cmp.Or[any](after, "default")))
		}
	}
	return list
}
