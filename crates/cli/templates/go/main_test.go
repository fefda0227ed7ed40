package main

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestGreetsByName(t *testing.T) {
	t.Setenv("GREETING", "Moin")
	response := httptest.NewRecorder()
	routes().ServeHTTP(response, httptest.NewRequest("POST", "/", strings.NewReader(`{"name": "Ada"}`)))
	if got, want := response.Body.String(), `{"message":"Moin, Ada!"}`+"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
