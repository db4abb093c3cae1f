// Package consuldir reads what a Consul agent has persisted in its data directory: ACL tokens, the
// gossip keyring and members, and the services and checks that were registered through the API.
//
// The package never changes Consul's files, so that Consul can start on them again. The files
// contain secrets, so no error or problem quotes them. docs/formats/consul-directory.md lists them.
package consuldir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
)

const (
	tokensFile  = "acl-tokens.json"
	keyringFile = "serf/local.keyring"
	// MembersFile is the log of gossip members, to which Consul appends at every start.
	MembersFile = "serf/local.snapshot"
)

// Options are the settings that determine what Consul itself would load.
type Options struct {
	Node    string
	Tokens  bool // acl.enable_token_persistence
	Keyring bool // the negation of disable_keyring_file
	Scripts bool // enable_script_checks
}

// State is the content of a data directory.
type State struct {
	agent.Imported
	Tokens   map[agenttoken.Slot]string
	Found    bool     // the directory contains files of Consul
	Problems []string // what is omitted or changed

	o Options
}

func newState(o Options) *State {
	return &State{o: o, Tokens: map[agenttoken.Slot]string{}, Imported: agent.Imported{
		Services: map[string]agent.ServiceDefinition{}, Checks: map[string]agent.CheckDefinition{}, Results: map[string]agent.TTLResult{},
	}}
}

func (s *State) problem(format string, args ...any) {
	s.Problems = append(s.Problems, fmt.Sprintf(format, args...))
}

func missing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// Read reads a data directory. A file that cannot be read is an error. A malformed registration is
// only a problem, because Consul also starts without it.
func Read(dir string, o Options) (*State, error) {
	s := newState(o)
	if err := errors.Join(
		s.readFile(filepath.Join(dir, tokensFile), s.parseTokens),
		s.readFile(filepath.Join(dir, keyringFile), s.parseKeyring),
		s.readFile(filepath.Join(dir, MembersFile), s.parseMembers),
		s.readEach(filepath.Join(dir, "services"), s.parseService),
		s.readEach(filepath.Join(dir, "checks"), s.parseCheck),
		s.readEach(filepath.Join(dir, "checks", "state"), s.parseResult),
	); err != nil {
		return nil, err
	}
	s.Problems = append(s.Problems, s.Screen(o.Scripts)...)
	return s, nil
}

var errMalformed = errors.New("the file does not have the format that Consul writes")

func (s *State) readFile(path string, parse func([]byte) (ok bool)) error {
	if _, err := os.Lstat(path); missing(err) {
		return nil
	}
	data, err := userfile.ReadFile(path, userfile.MaxConfig)
	if err != nil {
		return err
	}
	if s.Found = true; !parse(userfile.TextOrBinary(data)) {
		return fmt.Errorf("%s: %w", path, errMalformed)
	}
	return nil
}

// hashName matches the MD5 or SHA-256 hash of an ID, but not a temporary file.
var hashName = regexp.MustCompile(`^([0-9a-f]{32}){1,2}$`)

func (s *State) readEach(dir string, parse func([]byte) (ok bool)) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !missing(err) {
		return err
	}
	// If an ID has both names, the SHA-256 name is from the later release, and is read last.
	slices.SortStableFunc(entries, func(a, b fs.DirEntry) int { return len(a.Name()) - len(b.Name()) })
	for _, e := range entries {
		if !hashName.MatchString(e.Name()) {
			continue
		}
		if err := s.readFile(filepath.Join(dir, e.Name()), parse); errors.Is(err, errMalformed) {
			s.problem("%v, and is omitted", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// LastRun returns a value that changes whenever Consul runs in dir, or "" if MembersFile is missing.
func LastRun(dir string) (string, error) {
	var digest string
	err := new(State).readFile(filepath.Join(dir, MembersFile), func(data []byte) bool {
		digest = fmt.Sprintf("%x", sha256.Sum256(data))
		return true
	})
	return digest, err
}
