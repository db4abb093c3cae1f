package consulconf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
)

// federation rejects a server that is configured to join another datacenter. Federation settings
// that do not refer to another datacenter produce only a warning.
func (r *reader) federation(s *settings, c *config.Config, _ Options) error {
	const why = "WAN federation is not supported in this build"
	a := c.Consul
	if primary := cmp.Or(s.primaryDatacenter, value(s.acl.datacenter)); primary != "" && !strings.EqualFold(primary, a.Datacenter) {
		r.warn("primary_datacenter", fmt.Sprintf("primary_datacenter %q has no effect: %s", primary, why))
	}
	for _, l := range []struct {
		key       string
		addresses []string
	}{{"retry_join_wan", s.retryJoinWAN}, {"start_join_wan", s.startJoinWAN}} {
		for _, address := range l.addresses {
			switch {
			case address == "":
			case !s.server, address == a.Host, slices.Contains(s.retryJoin, address):
				r.warn(l.key, fmt.Sprintf("%s has no effect: %s", l.key, why))
			default:
				return fmt.Errorf("%s is refused: %s; remove the key to run this datacenter standalone", l.key, why)
			}
		}
	}
	return nil
}
