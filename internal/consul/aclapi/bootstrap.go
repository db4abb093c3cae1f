package aclapi

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/store/access"
)

func (c *call) bootstrap() (any, error) {
	if _, err := c.loadAnonymously(false); err != nil {
		return nil, err
	}
	index := c.view.BootstrapIndex()
	if index != 0 && !c.resetRequested(index) {
		c.core.RecordRefusal(c.who, "acl bootstrap", access.ErrBootstrapped)
		return nil, c.bootstrapped()
	}
	var r struct{ BootstrapSecret string }
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	t := &access.Token{SecretID: r.BootstrapSecret, Description: "Bootstrap Token (Global Management)", Policies: []access.Link{{ID: access.ManagementPolicyID}}}
	if err := c.assignIDs(t); err != nil {
		return nil, err
	}
	stored, err := c.apply(access.Op{Verb: access.Bootstrap, Index: index, Object: t})
	if errors.Is(err, access.ErrBootstrapped) { // another request was first
		if _, err = c.loadAnonymously(false); err == nil {
			err = c.bootstrapped()
		}
	}
	if err != nil {
		return nil, err
	}
	if index != 0 {
		c.o.Log.Warn("the ACL bootstrap was reset; existing tokens remain valid", "accessor", t.AccessorID)
		if err := os.Remove(filepath.Join(c.o.DataDir, layout.ACLReset)); err != nil {
			c.o.Log.Warn("cannot remove the ACL bootstrap reset file; it has no further effect", "error", err)
		}
	}
	return struct {
		ID string // the secret, for clients of the legacy ACL system
		consultypes.Token
	}{t.SecretID, c.tokenOf(stored.(*access.Token))}, nil
}

func (c *call) bootstrapped() error {
	return refuse(http.StatusForbidden, "Permission denied: ACL bootstrap no longer allowed (reset index: %d)", c.view.BootstrapIndex())
}

// resetRequested reports whether the reset file contains the given index.
func (s *Service) resetRequested(index uint64) bool {
	if s.o.DataDir == "" {
		return false
	}
	name := filepath.Join(s.o.DataDir, layout.ACLReset)
	text, err := userfile.ReadText(name, 1<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		s.warn("cannot read the ACL bootstrap reset file", "error", err)
	case userfile.Trim(string(text)) != strconv.FormatUint(index, 10):
		s.warn("the ACL bootstrap reset file does not contain the reset index", "file", name, "reset-index", index)
	default:
		return true
	}
	return false
}

// warn logs a problem that an unauthenticated request has revealed, at most once per second.
func (s *Service) warn(message string, args ...any) {
	if now := s.o.Now().Unix(); s.warnedAt.Swap(now) != now {
		s.o.Log.Warn(message, args...)
	}
}

// replication reports that no ACLs are replicated, because a cluster has only one datacenter.
func (c *call) replication() (any, error) {
	answer, err := c.loadAnonymously(true)
	if err != nil {
		return nil, err
	}
	c.setMeta(&answer)
	c.header["X-Consul-Index"] = "1" // the caller may not be allowed to observe changes
	return struct {
		Enabled, Running                                           bool
		SourceDatacenter, ReplicationType                          string
		ReplicatedIndex, ReplicatedRoleIndex, ReplicatedTokenIndex uint64
		LastSuccess, LastError                                     time.Time
		LastErrorMessage                                           string
	}{}, nil
}
