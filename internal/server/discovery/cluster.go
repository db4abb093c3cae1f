package discovery

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

// ConsulVersion is the Consul version whose API and configuration the agent supports.
const ConsulVersion = "1.22.0"

// PrincipalOf returns the principal of a connection that a gate has accepted.
func PrincipalOf(c net.Conn) policy.Principal {
	live, _ := authn.Inspect(c)
	return live.Principal
}

// TrustDomain returns this cluster's trust domain for SPIFFE IDs.
func TrustDomain(configured string, cluster uint64) string {
	if configured == "" {
		sum := sha256.Sum256(fmt.Appendf(nil, "holdfast trust domain %016x", cluster))
		h := hex.EncodeToString(sum[:16])
		configured = h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
	}
	return configured + ".consul"
}
