package acme

import (
	"encoding/json"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// SealedRows lists the rows that contain a secret encrypted with the cluster secret.
func SealedRows() []authority.SealedRows {
	return []authority.SealedRows{{Prefix: caspace.ACMEExternalRows, Purpose: externalPurpose, Change: resealExternal}}
}

func resealExternal(row []byte, reseal func([]byte) ([]byte, error)) ([]byte, error) {
	var e external
	if err := json.Unmarshal(row, &e); err != nil {
		return nil, err
	}
	var err error
	if e.Secret, err = reseal(e.Secret); err != nil {
		return nil, err
	}
	return json.Marshal(e)
}
