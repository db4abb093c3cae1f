package authority

import (
	"context"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file keeps the status quiet about Consul agents that have left, until they return.

// DismissAgent records that an admin has forced an agent to leave. The members cannot learn that
// from gossip if the node is also pruned. A name without a contact row is ignored.
func DismissAgent(ctx context.Context, space caspace.Space, name string, now time.Time) error {
	key := []byte(contactPrefix + name)
	for {
		var row contactRecord
		revision, err := space.Load(ctx, key, false, &row)
		if err != nil || revision == 0 {
			return err
		}
		row.Left, row.Dismissed = true, now.UTC()
		put, err := putJSON(key, row)
		if err != nil {
			return err
		}
		if done, err := space.Txn(ctx, []state.Compare{caspace.Unchanged(key, revision)}, state.Op{Put: put}); done || err != nil {
			return err
		}
	}
}

// agentHasLeft reports whether a certificate of the given CA belongs to an agent that has left.
func (en *Expirations) agentHasLeft(ctx context.Context, authority string, r *issuedRecord) (bool, error) {
	if name, _, _ := strings.Cut(authority, "."); name != Roles()[policy.RoleAgent] {
		return false, nil
	}
	var row contactRecord
	_, err := en.space.Load(ctx, []byte(contactPrefix+r.Subject), true, &row)
	return row.Left, err
}

// reminder returns the reminder of an agent's certificate, and whether it is still stored. The
// reminder is nil if the certificate never had one.
func (c *AgentContacts) reminder(ctx context.Context, cert policy.Certificate) (put *state.Put, stored bool, err error) {
	var r issuedRecord // stays empty if there is no record
	if _, err := c.space.Load(ctx, issuedKey(cert.Issuer, cert.Serial), true, &r); err != nil {
		return nil, false, err
	}
	rows, err := reminderRows(Roles()[policy.RoleAgent], cert, &r)
	if err != nil || len(rows) == 0 {
		return nil, false, err
	}
	kv, err := c.space.Get(ctx, rows[0].Key, true)
	return rows[0], kv != nil, err
}

// excusesReminder reports whether row must be kept, because the reminder of a certificate with a
// long lifetime would otherwise be reported although its agent has left.
func (c *AgentContacts) excusesReminder(ctx context.Context, row contactRecord) (bool, error) {
	if !row.Left {
		return false, nil
	}
	cert := parseName(row.Certificate)
	if _, stored, err := c.reminder(ctx, cert); err != nil || !stored {
		return false, err
	}
	revoked, err := c.revoked(ctx, cert)
	return !revoked, err
}

// restoreReminder adds the reminder to txn that was deleted while an agent was away. It becomes due
// now, which leaves the agent reminderDelay to renew its certificate.
func (c *AgentContacts) restoreReminder(ctx context.Context, txn *state.Txn, cert policy.Certificate) error {
	put, stored, err := c.reminder(ctx, cert)
	if err == nil && put != nil && !stored {
		put.Key = reminderKey(cert, c.o.Now())
		txn.Success = append(txn.Success, state.Op{Put: put})
	}
	return err
}
