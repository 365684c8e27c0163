/** The library for X.509, after the polyfill that it needs. The bundler keeps this order only within one module. */
import "reflect-metadata";

export * from "@peculiar/x509";
