package component

import "reflect"

// DeepCopy copies v with all its maps, slices and structs. The caller may keep modifying the original, and concurrent
// access to a map would crash the program.
func DeepCopy[T any](v T) T {
	return deepCopyValue(reflect.ValueOf(&v).Elem()).Interface().(T)
}

func deepCopyValue(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	switch v.Kind() {
	case reflect.Map:
		if v.IsNil() {
			return own
		}
		own.Set(reflect.MakeMapWithSize(v.Type(), v.Len()))
		for key, value := range v.Seq2() {
			own.SetMapIndex(key, deepCopyValue(value))
		}
	case reflect.Slice:
		if v.IsNil() {
			return own
		}
		own.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			own.Index(i).Set(deepCopyValue(v.Index(i)))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := own.Field(i); f.CanSet() {
				f.Set(deepCopyValue(f))
			}
		}
	case reflect.Interface:
		if !v.IsNil() {
			own.Set(deepCopyValue(v.Elem()))
		}
	}
	return own
}
