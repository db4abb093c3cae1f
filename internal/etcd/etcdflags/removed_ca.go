package etcdflags

import (
	"fmt"
	"maps"
	"slices"
)

// removedCAFlags maps each removed flag that required certificates to the flag that replaces it.
func removedCAFlags() map[string]string {
	return map[string]string{"ca-file": "trusted-ca-file", "etcd-ca-file": "trusted-ca-file", "peer-ca-file": "peer-trusted-ca-file"}
}

// noteRemovedCAs records the removed variables and file keys that ask for certificate checks which
// no other setting enables. Only the member can tell whether it is new and must refuse to start.
func (p *parser) noteRemovedCAs(env map[string]string) {
	flags := removedCAFlags()
	for _, old := range slices.Sorted(maps.Keys(flags)) {
		source := variable(old)
		if slices.Contains(p.removedKeys, old) {
			source = old + " in the configuration file"
		} else if env[source] == "" {
			continue
		}
		if p.bindings[flags[old]].String() == "" {
			p.config.TLS.Unenforced = append(p.config.TLS.Unenforced,
				fmt.Sprintf("%s was removed from etcd and has no effect, so connections need no certificate: %s", source, removed()[old]))
		}
	}
}
