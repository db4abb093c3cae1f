package etcdimport

import (
	"encoding/json"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
)

// configuration is the Raft configuration at a log index. The zero value precedes the first entry.
type configuration struct {
	index   uint64
	members map[uint64]storedMember
}

// newestSnapshot returns the configuration in the newest intact Raft snapshot in dir. Like etcd, it
// skips unreadable files. The caller checks that the log continues from the result.
func newestSnapshot(dir string) configuration {
	files, _ := os.ReadDir(dir)
	for _, f := range slices.Backward(files) {
		if filepath.Ext(f.Name()) == ".snap" {
			data, _ := os.ReadFile(filepath.Join(dir, f.Name()))
			if c := decodeSnapshot(data); c.index > 0 {
				return c
			}
		}
	}
	return configuration{}
}

// decodeSnapshot decodes a .snap file. It returns the zero value if the file is corrupt.
func decodeSnapshot(file []byte) configuration {
	snapshot := bytesField(file, 2)
	if crc32.Checksum(snapshot, crc32.MakeTable(crc32.Castagnoli)) != uint32(numberField(file, 1)) {
		return configuration{}
	}
	metadata := bytesField(snapshot, 2)
	c := decodeConfState(numberField(metadata, 2), bytesField(metadata, 1))
	var store struct{ Root v2Node }
	if json.Unmarshal(bytesField(snapshot, 1), &store) != nil {
		return c // the database supplies the names and URLs
	}
	for id, m := range c.members {
		attributes := store.Root.Children["0"].Children["members"].Children[strconv.FormatUint(id, 16)].Children
		if named, err := decodeMember([]byte(attributes["attributes"].Value)); err == nil {
			m.Name = named.Name
		}
		if placed, err := decodeMember([]byte(attributes["raftAttributes"].Value)); err == nil {
			m.PeerURLs = placed.PeerURLs
		}
		c.members[id] = m
	}
	return c
}

// v2Node is a key or a directory in the v2 store, which is the payload of a Raft snapshot.
type v2Node struct {
	Value    string
	Children map[string]v2Node
}

// decodeConfState decodes a raftpb.ConfState. It returns the zero value if there are no members.
func decodeConfState(index uint64, message []byte) configuration {
	const voter, learner = 1, 2
	members := map[uint64]storedMember{}
	err := fields(message, func(n protowire.Number, id uint64, _ []byte) {
		if (n == voter || n == learner) && id != 0 {
			members[id] = storedMember{ID: id, IsLearner: n == learner}
		}
	})
	if err != nil || len(members) == 0 {
		return configuration{}
	}
	return configuration{index, members}
}
