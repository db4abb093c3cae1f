package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/test/history"
)

// subject creates a subject, works as that subject, and deletes it. The history treats the subject
// like a revoked certificate, so no later request may be answered. Below the required feature
// level, the creation fails and is retried.
func (c *client) subject() func() {
	w := c.w
	generation, exists, deleting := 0, false, false
	next := func(history.Response, history.Outcome) { c.next() }
	name := func() string { return fmt.Sprintf("s%d", generation) }
	var remove func()
	remove = func() {
		number := w.record.Revoke(name(), int64(w.now()))
		c.changeAccess(access.Op{Verb: access.Delete, Object: &access.Subject{Name: name()}}, func(err error) {
			w.record.Revoked(number, int64(w.now()), outcome(err))
			switch {
			case err == nil:
				w.after(time.Duration(5+c.rng.IntN(120))*time.Second, func() { generation, exists, deleting = generation+1, false, false })
			case !w.over:
				w.after(2*time.Second, remove)
			}
		})
	}
	return func() {
		if !exists {
			rules := []policy.Rule{{Space: policy.EtcdKey, Name: "subject/", Prefix: true, Access: policy.AllowWrite}}
			c.changeAccess(access.Op{Verb: access.Create, Object: &access.Subject{Name: name(), Rules: rules}}, func(err error) {
				// A creation with an unknown outcome could take effect after the deletion.
				if exists = err == nil; !exists && !errors.Is(err, core.ErrAccessNeedsUpgrade) {
					generation++
				}
				c.again(5 * time.Second)
			})
			return
		}
		c.login = name()
		c.who = policy.NewHolder(name(), policy.Certificate{Issuer: "cc", Serial: fmt.Sprintf("%x", generation+1)}, policy.RoleClient, false)
		switch x := c.rng.IntN(25); {
		case x == 0 && !deleting:
			deleting = true
			remove()
			c.next()
		case x < 10:
			c.ask(history.Request{Kind: history.Range, Key: "subject/", End: "subject0"}, next)
		default:
			c.ask(history.Request{Kind: history.Put, Key: fmt.Sprintf("subject/%d", c.rng.IntN(3)), Value: c.value()}, next)
		}
	}
}

// changeAccess applies one operation to the access store through any member.
func (c *client) changeAccess(op access.Op, then func(error)) {
	w := c.w
	m := c.member()
	if m == nil {
		w.after(time.Second, func() { then(core.ErrNoLeader) })
		return
	}
	w.call(m, 20*time.Second, fmt.Sprintf("access %d %s", op.Verb, op.Object.Key()), func(ctx context.Context, co *core.Core) (any, error) {
		_, err := co.Access.Change(ctx, w.system, access.Change{Ops: []access.Op{op}})
		return nil, err
	}, func(_ any, err error) { then(err) })
}
