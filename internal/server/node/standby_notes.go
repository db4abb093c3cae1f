package node

import (
	"cmp"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
)

const notesName = "notes"

// standbyNotes is a sealed file with what a standby remembers besides its copy.
type standbyNotes struct {
	From     Former `json:"from"`               // its endpoints and files are those of following.From
	Config   []byte `json:"config,omitempty"`   // YAML, as of the last start
	Diverged string `json:"diverged,omitempty"` // why the standby has stopped following
	Asked    bool   `json:"asked,omitempty"`    // a take-over has asked a writable cluster to become read-only
}

// note changes the notes durably.
func (s *Standby) note(change func(*standbyNotes)) error {
	s.noting.Lock()
	defer s.noting.Unlock()
	change(&s.notes)
	return s.n.disk.data.StoreJSON(notesName, &s.notes)
}

func (s *Standby) noted() standbyNotes {
	s.noting.Lock()
	defer s.noting.Unlock()
	return s.notes
}

// openNotes loads the notes. given is the cluster that this start names, if any.
func (s *Standby) openNotes(given *Former) error {
	there, err := s.n.disk.data.LoadJSON(notesName, &s.notes)
	if err != nil {
		return err
	}
	from, at := &s.notes.From, s.f.From
	if !there {
		*from = at
	}
	from.Endpoints, from.CAFile, from.CertFile, from.KeyFile = at.Endpoints, at.CAFile, at.CertFile, at.KeyFile
	from.Cluster = cmp.Or(s.f.Info.Cluster, from.Cluster)
	if given == nil || there {
		return nil
	}
	return s.note(func(*standbyNotes) {})
}

// From returns how the followed cluster is reached.
func (s *Standby) From() Former { return s.noted().From }

// KeepMembers remembers the client URLs of the followed cluster's members.
func (s *Standby) KeepMembers(urls []string) error {
	return s.note(func(n *standbyNotes) { n.From.Members = urls })
}

// Diverged returns why the standby has stopped following for good; empty if it has not.
func (s *Standby) Diverged() string { return s.noted().Diverged }

// Diverge records that the copy must not be continued or replaced.
func (s *Standby) Diverge(reason string) error {
	return s.note(func(n *standbyNotes) { n.Diverged = reason })
}

// Asked reports whether a take-over may have made the cluster read-only, which the standby has to
// undo unless it takes over.
func (s *Standby) Asked() bool { return s.noted().Asked }

// SetAsked records what Asked reports.
func (s *Standby) SetAsked(asked bool) error {
	return s.note(func(n *standbyNotes) { n.Asked = asked })
}

// KeepConfig remembers the member's configuration, for a take-over while the standby is stopped.
func (s *Standby) KeepConfig(c *config.Config) error {
	text, err := c.YAML()
	if err != nil {
		return err
	}
	return s.note(func(n *standbyNotes) { n.Config = text })
}

// UseKeptConfig replaces c with the configuration that KeepConfig stored, if there is one. The
// data directory and its key stay.
func (s *Standby) UseKeptConfig(c *config.Config) error {
	text := s.noted().Config
	if text == nil {
		return nil
	}
	kept := config.Server()
	if err := kept.Read(text); err != nil {
		return fmt.Errorf("the configuration of the standby's last start: %w", err)
	}
	kept.DataDir, kept.Seal.KEK = c.DataDir, c.Seal.KEK
	*c, *s.n.disk.config = *kept, *kept
	deriveServer(s.n.disk.config)
	return nil
}

// Outline returns a text that changes when the copy's members or issuers change.
func (s *Standby) Outline() (string, error) {
	s.opened.RLock()
	defer s.opened.RUnlock()
	if s.machine == nil {
		return "", nil
	}
	issuers, err := authority.AcceptedIssuers(s.row, policy.RoleAdmin)
	var text []byte
	for _, m := range s.machine.Members() {
		text = fmt.Append(text, m.ClientURLs)
	}
	for _, i := range issuers {
		text = fmt.Append(text, i.SerialNumber, " ")
	}
	return string(text), err
}
