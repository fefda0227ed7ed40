import counter from "../counter.cjs";

counter.loads++;
export default "first";
