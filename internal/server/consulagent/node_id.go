package consulagent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/server/discovery"
)

// nodeID returns this node's ID.
func (a *Agent) nodeID() (string, error) {
	configured := a.config.Consul.NodeID
	if err := a.forgetOtherNode(); err != nil {
		return "", err
	}
	written, err := a.writtenNodeID()
	if err != nil && configured == "" {
		return "", err
	}
	return discovery.NodeID(a.data, a.env.Rand, cmp.Or(configured, written))
}

// forgetOtherNode deletes the stored node ID if the agent is enrolled under another name than before.
// The directory was then copied from another node, which keeps that ID.
func (a *Agent) forgetOtherNode() error {
	previous, known, err := a.data.Load(layout.EnrolledAs)
	if err != nil || a.config.Consul.Identity == "" || string(previous) == a.config.Name {
		return err
	}
	if known {
		a.log.Warn("this data directory belonged to another enrolled node; using a new node ID", "previous", string(previous))
		if err := os.Remove(a.data.Path(layout.PlainNodeID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := errors.Join(a.data.Remove(layout.NodeID), a.data.Remove(layout.FormerNodeIDs)); err != nil {
			return err
		}
	}
	return a.data.Store(layout.EnrolledAs, []byte(a.config.Name))
}

// writtenNodeID returns the ID in the node-id file, which an installer or an operator may have
// written. writtenNodeID returns "" if the file is missing or was left empty by a crash.
func (a *Agent) writtenNodeID() (string, error) {
	data, err := userfile.ReadText(a.data.Path(layout.PlainNodeID), userfile.MaxSecret)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	id := strings.ToLower(strings.TrimSpace(string(data)))
	if id != "" && !uuid.Valid(id) {
		return "", fmt.Errorf("%s does not contain a UUID: correct the file, or remove it to keep this node's ID", a.data.Path(layout.PlainNodeID))
	}
	return id, nil
}
