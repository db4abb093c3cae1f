package authority

import (
	"crypto/x509"
	"encoding/json"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// AcceptedIssuers returns the issuers that members trust for a role. It reads the rows of a stopped
// member's state. During a rotation, there are two issuers.
func AcceptedIssuers(row func(key []byte) ([]byte, error), role policy.Role) ([]*x509.Certificate, error) {
	var r rotation
	value, err := row([]byte(caspace.ClusterRotationRow))
	if err == nil && value != nil {
		err = json.Unmarshal(value, &r)
	}
	if err != nil {
		return nil, err
	}
	suffixes := []string{""}
	if other := r.otherSuffix(); other != "" {
		suffixes = append(suffixes, other)
	}
	var issuers []*x509.Certificate
	for _, suffix := range suffixes {
		cert, err := certificateIn(row, Roles()[role]+suffix)
		if err != nil {
			return nil, err
		}
		issuers = append(issuers, cert)
	}
	return issuers, nil
}
