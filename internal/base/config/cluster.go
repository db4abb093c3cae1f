package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Cluster lets every member of `holdfast server` start with the same configuration. A member reads
// this section and the join secret again every few seconds, so changes need no restart.
type Cluster struct {
	// Members lists all members as HOST, NAME=HOST or NAME=HOST:PORT, where PORT is the public
	// port. The list must be the same on every member. Default: empty, so that an empty member
	// bootstraps a cluster alone or joins with a token.
	Members []string `yaml:"members,omitempty"`
	// SecretFile is the path of the join secret that `holdfast init` has written. A relative path
	// is relative to the directory of the configuration file.
	SecretFile string `yaml:"secret-file,omitempty"`
	// Backup configures the backups of a new cluster.
	Backup ClusterBackup `yaml:"backup,omitempty"`
	// StartEmpty names the newest history at the backup destination, and allows empty members to
	// bootstrap an empty cluster although that history exists. Default: none.
	StartEmpty string `yaml:"start-empty,omitempty"`
	// Restore lets the members bootstrap from a backup when all of them are empty.
	Restore ClusterRestore `yaml:"restore,omitempty"`
	// Force lets one member recover from a lost quorum when all other members are empty.
	Force ClusterForce `yaml:"force,omitempty"`
}

// ClusterBackup configures the backups of a new cluster.
type ClusterBackup struct {
	// PublicKey is the public half of the backup recovery code. Default: none.
	PublicKey string `yaml:"public-key,omitempty"`
	// To is the backup destination. A new cluster schedules its backups there, and empty members
	// check it for earlier backups before they bootstrap. Default: none.
	To string `yaml:"to,omitempty"`
}

// ClusterRestore lets the members bootstrap from a backup when all of them are empty.
type ClusterRestore struct {
	// History names the history to restore. Once it has been restored with the same value of at, it
	// has no further effect. Default: none.
	History string `yaml:"history,omitempty"`
	// At is the time to restore, such as 2026-12-22T14:30:00Z. It must lie within that history.
	// Default: the newest state.
	At string `yaml:"at,omitempty"`
	// Replaces permits restoring a history and a time that have been restored before. It names the
	// latest history that came from that restore, as the members' logs show it. Default: none.
	Replaces string `yaml:"replaces,omitempty"`
	// CodeFile is the path of a file with the backup recovery code, or with several codes, one for each
	// line. It is read only for a restore.
	// A relative path is relative to the directory of the configuration file.
	CodeFile string `yaml:"code-file,omitempty"`
}

// ClusterForce lets one member recover from a lost quorum when all other members are empty.
type ClusterForce struct {
	// Survivor is the name of the member whose data is kept. Default: none.
	Survivor string `yaml:"survivor,omitempty"`
	// Generation is the generation of the cluster that has lost its quorum, as `holdfast status`
	// shows it. The recovery ends that generation, and therefore happens at most once.
	Generation string `yaml:"generation,omitempty"`
}

// Listed reports whether the members find each other through a list.
func (c Cluster) Listed() bool { return len(c.Members) > 0 }

// ListedMember is one entry of Cluster.Members.
type ListedMember struct{ Name, Host, Port string }

// Address returns the HOST:PORT of the member's public port.
func (m ListedMember) Address() string { return net.JoinHostPort(m.Host, m.Port) }

// maxListed is the maximum length of Cluster.Members.
const maxListed = 15

// Entries returns the listed members, sorted by name.
func (c Cluster) Entries() ([]ListedMember, error) {
	if len(c.Members) > maxListed {
		return nil, fmt.Errorf("cluster.members: the list has more than %d members", maxListed)
	}
	var list []ListedMember
	for _, text := range c.Members {
		m, ok := parseListed(text)
		if !ok {
			return nil, fmt.Errorf("cluster.members: %q is not HOST, NAME=HOST or NAME=HOST:PORT", text)
		}
		if slices.ContainsFunc(list, func(o ListedMember) bool { return o.Name == m.Name || o.Address() == m.Address() }) {
			return nil, fmt.Errorf("cluster.members: %q repeats the name or the address of another member", text)
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b ListedMember) int { return cmp.Compare(a.Name, b.Name) })
	return list, nil
}

var (
	listedName = regexp.MustCompile(`^[\w:][\w.:-]{0,63}$`) // 64 bytes is the limit of a common name
	listedHost = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}(\.[a-z0-9][a-z0-9-]{0,62})*$`)
)

func parseListed(text string) (m ListedMember, ok bool) {
	name, address, named := strings.Cut(strings.TrimSpace(text), "=")
	if !named {
		address = name
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.Trim(address, "[]"), "2378"
	}
	if ip := net.ParseIP(host); ip != nil {
		host, ok = ip.String(), !ip.IsUnspecified()
	} else {
		host = strings.ToLower(strings.TrimSuffix(host, "."))
		ok = len(host) <= 253 && listedHost.MatchString(host) && strings.Trim(host, "0123456789.") != "" // not a mistyped address
	}
	if !named {
		name = host
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return ListedMember{name, host, strconv.FormatUint(number, 10)}, ok && err == nil && number > 0 && listedName.MatchString(name)
}

// Validate returns an error if the section is incomplete or contradicts itself.
func (c Cluster) Validate() error {
	switch {
	case !c.Listed() && (c.SecretFile != "" || c.StartEmpty != "" || c.Backup != ClusterBackup{} || c.Restore != ClusterRestore{} || c.Force != ClusterForce{}):
		return errors.New("cluster.members is empty, but the other keys of that section require it")
	case c.Listed() && c.SecretFile == "":
		return errors.New("cluster.members requires cluster.secret-file; create the join secret with `holdfast init`")
	case c.Backup.To != "" && c.Backup.PublicKey == "":
		return errors.New("cluster.backup.to requires cluster.backup.public-key, which `holdfast init` writes")
	case c.Backup.To == "" && (c.StartEmpty != "" || c.Restore.History != ""):
		return errors.New("cluster.restore and cluster.start-empty require cluster.backup.to")
	case c.Restore.History != "" && c.Restore.CodeFile == "":
		return errors.New("cluster.restore.history requires cluster.restore.code-file")
	case c.Restore.History != "" && c.Restore.History == c.StartEmpty:
		return errors.New("cluster.restore and cluster.start-empty name the same history; remove one of them")
	case (c.Force.Survivor == "") != (c.Force.Generation == ""):
		return errors.New("cluster.force requires both survivor and generation")
	}
	if _, err := c.Restore.Time(); err != nil {
		return err
	}
	_, err := c.Entries()
	return err
}

// Time returns the value of At, or the zero time. A relative time would change while members wait.
func (r ClusterRestore) Time() (time.Time, error) {
	t, err := time.Parse(time.RFC3339, r.At)
	if r.At != "" && err != nil {
		return t, fmt.Errorf("cluster.restore.at: %q: expected a time such as 2026-12-22T14:30:00Z", r.At)
	}
	return t, nil
}

// resolve makes the section's paths relative to the configuration file.
func (c *Cluster) resolve(file string) {
	for _, p := range []*string{&c.SecretFile, &c.Restore.CodeFile} {
		if *p != "" && !filepath.IsAbs(*p) && !strings.HasPrefix(*p, "~") {
			*p = filepath.Join(filepath.Dir(file), *p)
		}
	}
}

// ReadCluster returns the current content of the cluster section of c's configuration file. It does
// not modify c.
func (c *Config) ReadCluster() (Cluster, error) {
	if c.file == nil {
		return c.Cluster, nil
	}
	current := Server()
	if err := current.ReadFile(c.file.name); err != nil {
		return Cluster{}, err
	}
	_, err := current.ExpandPaths()
	return current.Cluster, cmp.Or(err, current.Cluster.Validate())
}

// Moment returns At in one spelling, or "newest" if it is empty or invalid.
func (r ClusterRestore) Moment() string {
	if t, err := r.Time(); err == nil && !t.IsZero() {
		return t.UTC().Truncate(time.Millisecond).Format(time.RFC3339Nano)
	}
	return "newest"
}
