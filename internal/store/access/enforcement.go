package access

import (
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
)

// ACLSettings are the settings of a Consul server that determine what a request may do. The zero
// value disables ACLs.
type ACLSettings struct {
	Mode    policy.ACLMode
	KeyList bool // enable_key_list_policy
}

// strictness orders the modes: off, allow and deny.
func strictness(m policy.ACLMode) int {
	switch m {
	case policy.ACLOff:
		return 0
	case policy.ACLAllow:
		return 1
	}
	return 2
}

// Stricter returns the settings that enforce everything that s or other enforces.
func (s ACLSettings) Stricter(other ACLSettings) ACLSettings {
	if strictness(other.Mode) > strictness(s.Mode) {
		s.Mode = other.Mode
	}
	s.KeyList = s.KeyList || other.KeyList
	return s
}

// weaker returns the settings that enforce only what both s and other enforce.
func (s ACLSettings) weaker(other ACLSettings) ACLSettings {
	if strictness(other.Mode) < strictness(s.Mode) {
		s.Mode = other.Mode
	}
	s.KeyList = s.KeyList && other.KeyList
	return s
}

// String describes s for a message.
func (s ACLSettings) String() string {
	text := [...]string{"ACLs disabled", "default_policy allow", "default_policy deny"}[strictness(s.Mode)]
	if s.KeyList {
		text += " with enable_key_list_policy"
	}
	return text
}

// ServerReport holds the ACL settings in the configuration of one server.
type ServerReport struct {
	NodeID   string // stays the same if the server leaves and joins again
	Member   uint64
	Settings ACLSettings
	// Deliberate is set if the server's configuration states, or has stated, whether ACLs are
	// enabled. A server that never had an acl block is no evidence that ACLs should end.
	Deliberate bool
}

// Enforcement is the single object that records the ACL policy of a cluster of Consul servers.
// Every server enforces at least Policy, whatever its own configuration.
type Enforcement struct {
	Policy ACLSettings
	// Cluster and Epoch identify the cluster that made Reports. A restore or a forced recovery
	// therefore keeps the policy, and discards the reports.
	Cluster, Epoch uint64
	Reports        []ServerReport // oldest first
	Indexes
}

const (
	enforcementKey = "acl"
	maxReports     = 64 // above this number, the reports of previous members are discarded
)

// Kind implements Object.
func (*Enforcement) Kind() Kind { return KindEnforcement }

// Key implements Object.
func (*Enforcement) Key() string { return enforcementKey }

func (c *coder) aclSettings(s *ACLSettings) {
	enum(c, &s.Mode)
	c.flag(&s.KeyList)
}

func (e *Enforcement) fields(c *coder) {
	c.aclSettings(&e.Policy)
	c.unsigned(&e.Cluster)
	c.unsigned(&e.Epoch)
	list(c, &e.Reports, 5, func(c *coder, r *ServerReport) {
		c.text(&r.NodeID)
		c.unsigned(&r.Member)
		c.aclSettings(&r.Settings)
		c.flag(&r.Deliberate)
	})
}

// Enforcement returns the record of the ACL policy. It is zero if no server has ever reported that
// ACLs are enabled. The caller must not modify the reports.
func (v *View) Enforcement() Enforcement {
	if e := Get[*Enforcement](v, enforcementKey); e != nil {
		return *e
	}
	return Enforcement{}
}

// ReportOf returns the report of a member, if it has made one.
func (e *Enforcement) ReportOf(member uint64) (ServerReport, bool) {
	if i := slices.IndexFunc(e.Reports, func(r ServerReport) bool { return r.Member == member }); i >= 0 {
		return e.Reports[i], true
	}
	return ServerReport{}, false
}

// Report returns the operation that adds a server's report and updates the policy. ok is false if
// the record is up to date.
func (e *Enforcement) Report(cluster, epoch uint64, voters []uint64, own ServerReport) (op Op, ok bool) {
	next := &Enforcement{Policy: e.Policy, Cluster: cluster, Epoch: epoch}
	if e.Cluster == cluster && e.Epoch == epoch {
		next.Reports = slices.Clone(e.Reports)
	}
	same := func(r ServerReport) bool { return r.NodeID == own.NodeID || r.Member == own.Member }
	own.Deliberate = own.Deliberate || slices.ContainsFunc(next.Reports, func(r ServerReport) bool { return same(r) && r.Deliberate })
	if !slices.Contains(next.Reports, own) {
		next.Reports = append(slices.DeleteFunc(next.Reports, same), own)
	}
	if len(next.Reports) > maxReports {
		next.Reports = slices.DeleteFunc(next.Reports, func(r ServerReport) bool { return r != own && !slices.Contains(voters, r.Member) })
	}
	next.Policy = next.agreed(voters)
	if e.ModifyIndex == 0 {
		return Op{Verb: Create, Object: next}, own.Settings.Mode != policy.ACLOff
	}
	return Op{Verb: Update, Index: e.ModifyIndex, Object: next}, Hash(next) != Hash(e)
}

// agreed returns the policy after the reports of voters. The policy gains what every voter
// enforces, and loses what no voter enforces.
func (e *Enforcement) agreed(voters []uint64) ACLSettings {
	var every, some ACLSettings
	deliberate := false
	for i, id := range voters {
		r, ok := e.ReportOf(id)
		if !ok {
			return e.Policy
		}
		if i == 0 {
			every = r.Settings
		}
		every, some, deliberate = every.weaker(r.Settings), some.Stricter(r.Settings), deliberate || r.Deliberate
	}
	if !deliberate {
		return e.Policy
	}
	return e.Policy.Stricter(every).weaker(some)
}
