/**
 * Carries packets as payload of UDP datagrams on loopback, with one socket towards the router and one towards the
 * host's backends.
 */
import type { DipId } from "../../lib/core/brands.js";
import { decodeFrame, PacketFramer } from "../../lib/dataplane/fabric-frame.js";
import { PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import type { Clock, DatagramNetwork, DatagramSocket, Timer } from "../../lib/runtime/env.js";
import type { DipConfig, FabricIoConfig } from "../config.js";
import type { PacketIo, PacketIoCounters } from "./packet-io.js";

export class HostFabricIo implements PacketIo {
  readonly kernel = null;
  cutsSegments = true;
  readonly #clock: Clock;
  readonly #datagrams: DatagramNetwork;
  readonly #config: FabricIoConfig;
  readonly #framer = new PacketFramer();
  readonly #batch = new PacketBatch();
  readonly #dipOf = new Map<string, DipId>();
  readonly #nicOf = new Map<number, string>();
  #wire: DatagramSocket | null = null;
  #backends: DatagramSocket | null = null;
  #turn: Timer | null = null;
  #badFrames = 0;
  #unknownNic = 0;
  #receive: (batch: PacketBatch) => void = () => undefined;

  constructor(clock: Clock, datagrams: DatagramNetwork, config: FabricIoConfig) {
    this.#clock = clock;
    this.#datagrams = datagrams;
    this.#config = config;
  }

  get counters(): PacketIoCounters {
    return { badFrames: this.#badFrames, unknownNic: this.#unknownNic, lost: {} };
  }

  connect({ nic }: DipConfig, dipId: DipId): void {
    const before = nic === null ? dipId : this.#dipOf.get(nic);
    if (nic === null || before === dipId) return;
    // After a restore, an id may pass from one backend to another.
    if (before !== undefined) this.#nicOf.delete(before);
    this.#dipOf.delete(this.#nicOf.get(dipId) ?? "");
    this.#dipOf.set(nic, dipId);
    this.#nicOf.set(dipId, nic);
  }

  /** Does nothing: a backend is identified by its NIC's socket address, and a removed backend sends nothing. */
  setDips(): void {}

  async start(receive: (batch: PacketBatch) => void): Promise<void> {
    this.#receive = receive;
    const wire = await this.#datagrams.bind(this.#config.listen);
    try {
      this.#backends = await this.#datagrams.bind(this.#config.vmListen);
    } catch (caught) {
      wire.close();
      throw caught;
    }
    this.#wire = wire;
    wire.listen((bytes) => this.#arrived(bytes, WIRE_LINK));
    this.#backends.listen((bytes, from) => {
      const dipId = this.#dipOf.get(from);
      if (dipId === undefined) this.#unknownNic++;
      else this.#arrived(bytes, dipId);
    });
  }

  send(batch: PacketBatch): void {
    for (let index = 0; index < batch.count; index++) {
      const link = batch.links[index]!; // index < count
      const frame = this.#framer.frame(batch.packet(index));
      if (link === WIRE_LINK) this.#wire?.send(frame, this.#config.router);
      else {
        const nic = this.#nicOf.get(link);
        if (nic !== undefined) this.#backends?.send(frame, nic);
      }
    }
  }

  stop(): void {
    this.#turn?.cancel();
    this.#turn = null;
    this.#wire?.close();
    this.#backends?.close();
    this.#wire = null;
    this.#backends = null;
  }

  #arrived(bytes: Uint8Array, link: number): void {
    const frame = decodeFrame(bytes);
    if (frame?.kind !== "packet") {
      this.#badFrames++;
      return;
    }
    if (!this.#batch.append(frame.packet, link)) {
      this.#flush();
      this.#batch.append(frame.packet, link); // an empty batch has room for any packet
    }
    this.#turn ??= this.#clock.nextTurn(() => this.#flush());
  }

  #flush(): void {
    this.#turn?.cancel();
    this.#turn = null;
    this.#receive(this.#batch);
    this.#batch.clear();
  }
}
