package adminapi

import "net/http"

// serveBundle serves the SPIFFE bundle of an authority to anybody.
func (a *API) serveBundle(w http.ResponseWriter, r *http.Request) {
	bundle, err := a.o.Authority.Describer.SPIFFEBundle(r.Context(), r.PathValue("name"))
	answerJSON(w, bundle, err)
}
