package consulagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consuldir"
)

// This file takes over what Consul persisted in the data directory. That happens only once, because
// Consul's files become outdated as soon as this agent serves requests.

type importRecord struct {
	Done    bool   `json:"done"`              // until then, each start repeats the import
	LastRun string `json:"lastRun,omitempty"` // see consuldir.LastRun
}

var (
	errConsulFiles = fault.New(fault.Invalid, "the files of Consul cannot be imported").
			WithHint("make the file readable for the agent's user, correct it, or move it away to start without its content")
	errConsulRanAgain = fault.New(fault.Conflict, "Consul has run in this data directory since the migration")
)

func readConsul(c *config.Config, dir string) (*consuldir.State, error) {
	s, err := consuldir.Read(dir, consuldir.Options{Node: c.Name, Tokens: c.Consul.ACL.PersistTokens, Keyring: !c.Consul.NoKeyringFile, Scripts: c.Consul.Scripts})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errConsulFiles, err)
	}
	return s, nil
}

// ImportProblems lists what the first start would omit from Consul's files. Consul may be running.
func ImportProblems(c *config.Config) []string {
	if _, err := os.Stat(filepath.Join(c.DataDir, layout.Sealed, layout.NodeID)); err == nil || c.DataDir == "" {
		return nil
	}
	s, err := readConsul(c, c.DataDir)
	if err != nil {
		return []string{err.Error()}
	}
	return s.Problems
}

// importConsul copies Consul's state into this agent's encrypted files.
func (a *Agent) importConsul(context.Context) error {
	var record importRecord
	begun, err1 := a.data.LoadJSON(layout.ConsulImport, &record)
	_, hasRun, err2 := a.data.Load(layout.NodeID)
	switch err := errors.Join(err1, err2); {
	case err != nil:
		return err
	case record.Done:
		return a.checkNotRolledBack(record)
	case hasRun && !begun:
		if run, _ := consuldir.LastRun(a.data.Root()); run != "" {
			a.log.Warn("ignoring the files of Consul, because Holdfast has already run in this data directory", "hint", "see docs/guides/migrating-from-consul.md")
		}
		return nil
	}
	s, err := readConsul(a.config, a.data.Root())
	if err != nil || !s.Found {
		return err
	}
	var key []byte
	if text := a.config.Consul.GossipKey; text != "" {
		if key, err = agent.ParseGossipKey(text); err != nil {
			return err
		}
	}
	if err := a.data.StoreJSON(layout.ConsulImport, record); err != nil {
		return err
	}
	if err := errors.Join(s.Store(a.data, key, a.env.Now()), agenttoken.Import(a.data, s.Tokens)); err != nil {
		return fmt.Errorf("storing the state of Consul: %w", err)
	}
	for _, problem := range s.Problems {
		a.log.Warn("the import from Consul is incomplete", "problem", problem)
	}
	a.log.Info("imported the state of the Consul agent", "services", len(s.Services), "checks", len(s.Checks), "tokens", len(s.Tokens), "gossip-keys", len(s.Keys),
		"problems", len(s.Problems), "hint", "Consul's files are not encrypted; delete them when you no longer need a rollback (docs/guides/migrating-from-consul.md)")
	return nil
}

// finishImport makes an import final. The agent now holds the ports, so Consul has stopped, and the
// agent has not served a request yet.
func (a *Agent) finishImport(context.Context) error {
	var record importRecord
	begun, err := a.data.LoadJSON(layout.ConsulImport, &record)
	if err != nil || !begun || record.Done {
		return err
	}
	run, err := consuldir.LastRun(a.data.Root())
	if err != nil {
		return err
	}
	return a.data.StoreJSON(layout.ConsulImport, importRecord{Done: true, LastRun: run})
}

// checkNotRolledBack returns an error if both programs have state that the other lacks. Only an
// operator knows whether that was a rollback or an accidental start of Consul.
func (a *Agent) checkNotRolledBack(record importRecord) error {
	run, err := consuldir.LastRun(a.data.Root())
	if err != nil || run == "" || run == record.LastRun {
		return err
	}
	own, err := a.data.OwnNames()
	if err != nil {
		return err
	}
	return errConsulRanAgain.WithHint("to continue with Holdfast's state, delete %s. To migrate the whole cluster again after a rollback, "+
		"move these entries out of the data directory: %s", a.data.Path(consuldir.MembersFile), strings.Join(own, " "))
}
