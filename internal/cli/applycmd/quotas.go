package applycmd

import (
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// quotaEntries holds the quotas of each keyspace by prefix.
type quotaEntries struct {
	Etcd     map[string]quotaEntry `yaml:"etcd,omitempty"`
	ConsulKV map[string]quotaEntry `yaml:"consul-kv,omitempty"`
}

type quotaEntry struct {
	Size   size `yaml:"size,omitempty"`
	Absent bool `yaml:"absent,omitempty"`
}

// size is a positive number of bytes. The zero value means that the key is not present.
type size int64

func (s *size) UnmarshalText(text []byte) error {
	n, err := userfile.ParseSize(string(text))
	if *s = size(n); err == nil && n <= 0 {
		return errors.New("expected a positive size, such as 100MiB")
	}
	return err
}

func (s size) MarshalText() ([]byte, error) {
	return []byte(strings.TrimSuffix(userfile.ExactSize(int64(s)), " bytes")), nil
}

func (e *quotaEntries) of(keyspace string) map[string]quotaEntry {
	if keyspace == admintypes.KeyspaceEtcd {
		return e.Etcd
	}
	return e.ConsulKV
}

func exportQuotas(list []admintypes.Quota) quotaEntries {
	e := quotaEntries{map[string]quotaEntry{}, map[string]quotaEntry{}}
	for _, q := range list {
		e.of(q.Keyspace)[q.Prefix] = quotaEntry{Size: size(q.Limit)}
	}
	return e
}

func (p *plan) planQuotas() (errs error) {
	existing, warn := exportQuotas(p.quotas.Quotas), !p.quotas.Compacts
	for _, keyspace := range []string{admintypes.KeyspaceEtcd, admintypes.KeyspaceConsulKV} {
		for prefix, want := range sorted(p.file.Quotas.of(keyspace)) {
			at, change := p.file.at("quotas", keyspace, prefix), admintypes.QuotaChange{Keyspace: keyspace, Prefix: prefix, Limit: int64(want.Size)}
			have, exists := existing.of(keyspace)[prefix]
			switch err := change.Check(); {
			case want.Absent && exists:
				change.Limit = 0
				p.add(at, remove, nil, call(api.SetQuota, change))
			case want.Absent:
			case want.Size == 0:
				errs = errors.Join(errs, at.errorf("specify size or absent"))
			case err != nil:
				errs = errors.Join(errs, at.wrap(err))
			case p.level < quotaLevel:
				errs = errors.Join(errs, at.errorf("quotas need feature level %d; upgrade all members, and run `holdfast upgrade finish`", quotaLevel))
			case exists:
				p.add(at, update, difference(have, want), call(api.SetQuota, change))
			default:
				p.add(at, create, difference(nil, want), call(api.SetQuota, change))
				if warn && keyspace == admintypes.KeyspaceEtcd {
					warn = false
					fmt.Fprintf(p.warnings, "warning: %s: %s\n", at, admintypes.NoCompaction)
				}
			}
		}
	}
	return errs
}
