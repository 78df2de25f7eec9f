/** A folder to use as `node_modules`, from which Nest, RxJS and TypeORM load fast. */
export function packPeers(): string;
