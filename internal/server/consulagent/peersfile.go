package consulagent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/uuid"
)

// This file handles the unencrypted files that Consul operators expect in a data directory.

const (
	peersName     = "peers.json"
	peersInfoName = "peers.info"
)

const peersInfo = `Create peers.json in this directory only to recover a cluster that has
permanently lost the majority of its servers. Any writes that only the lost
servers had are lost.

1. Stop all remaining servers.
2. Write the same peers.json on each of them. List only the remaining servers.
   "id" is the content of a server's node-id file, one directory up. "address"
   is its IP address and RPC port.

   [
     {"id": "6f1c2a54-0b7e-4d39-9a10-3c5e8d27b4f1", "address": "10.0.0.1:8300"},
     {"id": "d2907e13-58ac-4c6b-8f42-b71a09e6c3d8", "address": "10.0.0.2:8300"}
   ]

   A list of addresses is accepted too: ["10.0.0.1:8300", "10.0.0.2:8300"]
3. Start them. Each server reads the file once and renames it.

For details, see docs/cluster/consul-recovery.md.
`

// writePlainFiles writes the node-id file and, on a server, the raft directory. The file and the
// directory exist only for operators: the node ID is stored in an encrypted file, and the Raft log
// is stored elsewhere.
func (a *Agent) writePlainFiles(context.Context) error {
	err := writeIfChanged(a.data.Path(layout.PlainNodeID), a.config.Consul.NodeID)
	if a.config.Consul.Server {
		if mkdir := os.Mkdir(a.data.Path(layout.Raft), 0o700); !errors.Is(mkdir, fs.ErrExist) {
			err = errors.Join(err, mkdir)
		}
		err = errors.Join(err, writeIfChanged(a.data.Path(layout.Raft, peersInfoName), peersInfo))
	}
	if err != nil {
		a.log.Warn("failed to write the informational files node-id and raft/peers.info", "error", err, "hint", "make the agent's user the owner of the data directory and its contents (chown -R)")
	}
	return nil
}

func writeIfChanged(path, text string) error {
	if old, err := userfile.ReadFile(path, userfile.MaxSecret); err == nil && string(old) == text {
		return nil
	}
	return os.WriteFile(path, []byte(text), 0o600)
}

// listedServer is one entry of raft/peers.json.
type listedServer struct {
	ID       string `json:"id"` // empty in the format that has only addresses
	Address  string `json:"address"`
	NonVoter bool   `json:"non_voter"`
}

func (l listedServer) is(c contact) bool {
	return l.ID != "" && l.ID == c.NodeID || l.ID == "" && l.Address == c.Address
}

func (l listedServer) String() string {
	if l.ID == "" {
		return "at " + l.Address
	}
	return l.ID + " at " + l.Address
}

// keysOf returns a key for each listed server, sorted so that lists can be compared regardless of
// their order.
func keysOf(listed []listedServer) (keys []string) {
	for _, l := range listed {
		keys = append(keys, cmp.Or(l.ID, l.Address))
	}
	slices.Sort(keys)
	return keys
}

// parsePeers parses both formats of raft/peers.json: a list of objects with id and address, or a
// list of addresses.
func parsePeers(data []byte) (listed []listedServer, err error) {
	rest, isList := bytes.CutPrefix(bytes.TrimSpace(data), []byte("["))
	if !isList {
		return nil, errors.New(`expected a list such as [{"id": "NODE-ID", "address": "IP:PORT"}]`)
	}
	withIDs := !bytes.HasPrefix(bytes.TrimSpace(rest), []byte(`"`))
	var addresses []string
	into := any(&addresses)
	if withIDs {
		into = &listed
	}
	unknown, err := userfile.DecodeJSON(data, into)
	if err != nil {
		return nil, err
	}
	if unknown != nil {
		return nil, fmt.Errorf("%s: unknown key: expected id, address or non_voter", unknown)
	}
	for _, address := range addresses {
		listed = append(listed, listedServer{Address: address})
	}
	if len(listed) > maxServers {
		return nil, fmt.Errorf("the file lists more than %d servers", maxServers)
	}
	for i := range listed {
		l := &listed[i]
		if err := l.normalize(withIDs); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i+1, err)
		}
		if j := slices.IndexFunc(listed[:i], func(x listedServer) bool { return x.Address == l.Address || withIDs && x.ID == l.ID }); j >= 0 {
			return nil, fmt.Errorf("entries %d and %d have the same id or address", j+1, i+1)
		}
	}
	if !slices.ContainsFunc(listed, func(l listedServer) bool { return !l.NonVoter }) {
		return nil, errors.New("the file lists no voting server")
	}
	return listed, nil
}

func (l *listedServer) normalize(withID bool) error {
	if l.ID = strings.ToLower(strings.TrimSpace(l.ID)); withID && !uuid.Valid(l.ID) {
		return fmt.Errorf("id %q is not a node ID: use the contents of that server's node-id file", l.ID)
	}
	if at, err := netip.ParseAddrPort(l.Address); err == nil && at.Port() != 0 && !at.Addr().IsUnspecified() {
		l.Address = at.String()
		return nil
	}
	// With an ID, the address is used only to contact the server, so a host name is acceptable.
	host, port, _ := net.SplitHostPort(l.Address)
	number, err := strconv.ParseUint(port, 10, 16)
	if !withID || err != nil || number == 0 || !hostName.MatchString(host) {
		return fmt.Errorf("address %q: expected the server's IP address and RPC port, such as 10.0.0.1:8300", l.Address)
	}
	return nil
}

var hostName = regexp.MustCompile(`^([A-Za-z0-9_-]+\.)*[A-Za-z][A-Za-z0-9_-]*\.?$`)

// checkListed returns an error unless the file lists this server.
func checkListed(listed []listedServer, own contact) error {
	if slices.ContainsFunc(listed, func(l listedServer) bool { return l.is(own) }) {
		return nil
	}
	return fmt.Errorf("the file does not list this server (id %s, address %s)", own.NodeID, own.Address)
}
