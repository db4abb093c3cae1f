package catalog

import (
	"bytes"
	"errors"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
)

// ErrDiskFull is the error of a batch with DiskFull that needs space. The batch has no effect.
var ErrDiskFull = errors.New("the batch needs disk space")

// Limits on what a batch with DiskFull writes. They must be the same on all members.
const (
	maxTextWithoutSpace  = 1 << 10 // longer outputs and notes are truncated
	maxCheckWithoutSpace = 4 << 10 // size of a new or recovering check after the truncation
)

// doWithoutSpace is like do, but returns ErrDiskFull for an operation that adds data, unless the
// operation records a change of health. Agents and external monitors send a check together with its
// node and service, so a registration that changes nothing succeeds.
func (a *application) doWithoutSpace(op *Op, r *Result) (*Failure, error) {
	if !op.WellFormed() || !op.Verb.Grows() {
		return a.do(op, r)
	}
	switch op.Verb.subject() {
	case subjectPair, subjectSession:
		return nil, ErrDiskFull
	case subjectCheck:
		c, ok, err := a.healthChange(*op.Check)
		if err != nil {
			return nil, err
		}
		if ok {
			return a.do(&Op{Verb: op.Verb, Check: &c}, r)
		}
	}
	staged := len(a.cat.writes)
	f, err := a.do(op, r)
	if err == nil && len(a.cat.writes) > staged {
		return nil, ErrDiskFull
	}
	return f, err
}

// healthChange returns the check to write in place of c, or false if c is a registration.
// Recoveries are recorded like failures, because a service would otherwise lose one instance after
// the other.
func (a *application) healthChange(c Check) (Check, bool, error) {
	if c.ID == "" {
		c.ID = c.Name
	}
	if c.Status == "" {
		c.Status = Critical
	}
	cur, exists, err := a.check(c.Node, c.ID)
	switch {
	case err != nil:
		return c, false, err
	case !exists:
		c.Output, c.Notes, c.ServiceName, c.ServiceTags = truncate(c.Output), truncate(c.Notes), "", nil
		return c, c.Status == Critical && withdraws(&c) && len(checkRow(c)) <= maxCheckWithoutSpace, nil
	case ascii.Lower(c.ServiceID) != ascii.Lower(cur.ServiceID):
		return c, false, nil
	}
	cur.ModifyIndex = c.ModifyIndex                                   // for CheckCAS
	newSource := c.ID == SerfHealth && truncate(c.Notes) != cur.Notes // the notes tell gossip from Raft contact
	if newSource {
		cur.Notes = truncate(c.Notes)
	}
	if c.Status != cur.Status || newSource {
		cur.Status, cur.Output = c.Status, truncate(c.Output)
		return cur, c.Status == Critical || len(checkRow(cur)) <= maxCheckWithoutSpace, nil
	}
	// A new output alone is dropped, so that it does not hold back the other checks of the batch.
	c.Node, c.Output, c.ServiceID, c.ServiceName, c.ServiceTags = cur.Node, cur.Output, cur.ServiceID, cur.ServiceName, cur.ServiceTags
	return cur, bytes.Equal(checkRow(c), checkRow(cur)), nil
}

// withdraws reports whether c is one of the checks that are created to take a node or a service out
// of use. Their IDs are fixed, which limits their number.
func withdraws(c *Check) bool {
	if c.ServiceID != "" {
		return c.ID == "_service_maintenance:"+c.ServiceID
	}
	return c.ID == SerfHealth || c.ID == "_node_maintenance" || c.ID == "_agent_certificate"
}

func truncate(text string) string {
	if len(text) <= maxTextWithoutSpace {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextWithoutSpace], "")
}
