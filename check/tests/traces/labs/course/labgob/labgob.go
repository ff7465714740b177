// Package labgob stands in for the course's wrapper around gob, with its two warnings.
package labgob

import (
	"encoding/gob"
	"fmt"
	"io"
	"reflect"
	"sync"
)

type LabEncoder struct{ inner *gob.Encoder }
type LabDecoder struct{ inner *gob.Decoder }

func NewEncoder(writer io.Writer) *LabEncoder { return &LabEncoder{gob.NewEncoder(writer)} }
func NewDecoder(reader io.Reader) *LabDecoder { return &LabDecoder{gob.NewDecoder(reader)} }

func (e *LabEncoder) Encode(value interface{}) error {
	warnOfLowerCase(reflect.TypeOf(value))
	return e.inner.Encode(value)
}

func (d *LabDecoder) Decode(target interface{}) error {
	warnOfLowerCase(reflect.TypeOf(target))
	// Like the course's, this looks only at the fields of the struct itself.
	if value := reflect.Indirect(reflect.ValueOf(target)); value.Kind() == reflect.Struct {
		for index := 0; index < value.NumField(); index++ {
			if field := value.Field(index); field.Kind() <= reflect.Uint64 && !field.IsZero() {
				reuse.Do(func() { fmt.Println("labgob warning: non-default field", value.Type().Field(index).Name) })
			}
		}
	}
	return d.inner.Decode(target)
}

var (
	reuse sync.Once
	seen  sync.Map
)

func warnOfLowerCase(kind reflect.Type) {
	if _, isSeen := seen.LoadOrStore(kind, true); isSeen {
		return
	}
	switch kind.Kind() {
	case reflect.Ptr, reflect.Slice:
		warnOfLowerCase(kind.Elem())
	case reflect.Struct:
		for index := 0; index < kind.NumField(); index++ {
			if field := kind.Field(index); field.PkgPath != "" {
				fmt.Println("labgob error: lower-case field", field.Name)
			} else {
				warnOfLowerCase(field.Type)
			}
		}
	}
}
