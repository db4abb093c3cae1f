package adminapi

import "net/http"

// serveBundle serves the SPIFFE bundle of a CA without requiring authentication.
func (a *API) serveBundle(w http.ResponseWriter, r *http.Request) {
	bundle, err := a.o.Authority.Describer.SPIFFEBundle(r.Context(), r.PathValue("name"))
	answerJSON(w, bundle, err)
}
