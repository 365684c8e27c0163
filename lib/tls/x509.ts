/** Re-exports the X.509 library after loading its polyfill. The bundler keeps import order only within one module. */
import "reflect-metadata";

export * from "@peculiar/x509";
