package caimport

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
)

func TestDecodeCopy(t *testing.T) {
	t.Parallel()
	const valid = `{"chain":"c"}` + "\n" + `{"serial":"1"}` + "\n" + `{"serial":"2"}` + "\n"
	decode := func(r io.Reader) (serials []string, err error) {
		err = decodeExport(r, new(pkitypes.Portable), func(r pkitypes.PortableRecord) error {
			serials = append(serials, r.Serial)
			return nil
		})
		return serials, err
	}
	for name, text := range map[string]string{
		"empty":                "",
		"unknown header field": `{"future":1}`,
		"unknown record field": valid + `{"serial":"3","future":1}`,
		"truncated record":     valid + `{"serial":`,
	} {
		if _, err := decode(strings.NewReader(text)); err == nil {
			t.Errorf("%s: the copy was accepted", name)
		}
	}
	// The signature is verified at the end of the stream, after all records have been decoded.
	unverified := io.MultiReader(strings.NewReader(valid), iotest.ErrReader(backupfile.ErrCorrupt))
	if _, err := decode(unverified); !errors.Is(err, backupfile.ErrCorrupt) {
		t.Errorf("invalid signature: got %v", err)
	}
	if serials, err := decode(strings.NewReader(valid)); err != nil || !slices.Equal(serials, []string{"1", "2"}) {
		t.Errorf("got %v, %v; want serials 1 and 2", serials, err)
	}
}
